//! Calls about tool calls that wait for a person's yes.

use crate::identity::PersonName;
use proto_ledger::{approval, time::rfc3339};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct GetApprovals {
    /// Lists those that are answered, used or expired, newest first. Otherwise the open ones, oldest first.
    pub closed: bool,
    pub skip: u32,
    /// At most 100.
    pub limit: Option<u32>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetApproval {
    pub id: String,
}

/// Asks one node for the large arguments that it keeps. Only approvers and voters get them.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetArguments {
    /// Of the arguments as they are shown, as `sha256:` and 64 hexadecimal digits.
    pub sha256: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Arguments {
    /// As JSON text.
    pub arguments: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AnswerApproval {
    pub id: String,
    pub yes: bool,
    /// After a no the agent is told this.
    #[serde(default)]
    pub note: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Approvals {
    pub approvals: Vec<Approval>,
    /// How many match in all.
    pub total: u32,
    /// How many are open.
    pub open: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Approval {
    pub id: String,
    /// `open`, `approved`, `refused`, `used` or `expired`.
    pub state: String,
    pub grant: String,
    pub label: Option<String>,
    /// The client that the grant names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    pub person: Option<String>,
    #[serde(flatten)]
    pub names: PersonName,
    pub server: String,
    pub tool: String,
    pub policy: String,
    /// The rule's place in its policy.
    pub rule: String,
    pub message: String,
    /// As JSON text; none for a viewer.
    pub arguments: Option<String>,
    /// Set if `arguments` is only an excerpt. The request for a single approval has them whole, while a node keeps them.
    #[serde(default)]
    pub is_excerpt: bool,
    /// An equal call that was approved and sent shortly before: its approval's id, and the time as RFC 3339.
    #[serde(default)]
    pub repeats: Option<(String, String)>,
    /// The caller's own account may not approve.
    #[serde(default)]
    pub excludes_caller: bool,
    /// Different accounts count as different people, also under one name.
    #[serde(default)]
    pub counts_accounts: bool,
    /// The people who may answer; empty: every approver.
    pub by: Vec<String>,
    /// How many different people must say yes.
    pub needs: u8,
    pub answers: Vec<Answer>,
    /// RFC 3339.
    pub asked: String,
    /// When it expires, or its refusal ends, or it was used; RFC 3339.
    pub until: String,
    /// The request that spent the yes, as the audit trail names it.
    pub request: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Answer {
    pub by: String,
    /// The subject of the account, for somebody who has signed in with one.
    #[serde(default)]
    pub account: Option<String>,
    pub yes: bool,
    pub note: String,
    /// RFC 3339.
    pub time: String,
}

impl Approval {
    /// The sentence that an approver must read if an equal call was sent shortly before.
    pub fn repeat_warning(&self) -> Option<String> {
        let (id, time) = self.repeats.as_ref()?;
        Some(format!(
            "An equal call was approved ({id}) and sent at {time}. Its client may only have missed the result: approving runs it a second time."
        ))
    }

    pub fn new(approval: &approval::Approval, with_arguments: bool) -> Self {
        let question = (*approval.question).clone();
        let answers = approval.answers.iter().map(|(at_ms, answer)| Answer {
            by: answer.by.clone(),
            account: approval
                .details
                .account_of(answer)
                .map(|account| account.subject.clone()),
            yes: answer.yes,
            note: answer.note.clone(),
            time: rfc3339(*at_ms),
        });
        let terms = approval.details.terms.as_ref();
        Self {
            id: approval.id.to_string(),
            state: approval.state.as_str().to_owned(),
            grant: question.grant,
            label: question.label,
            client: None,
            person: question.person,
            names: PersonName::default(),
            server: question.server,
            tool: question.tool,
            policy: question.policy,
            rule: question.rule,
            message: question.message,
            arguments: with_arguments.then_some(question.arguments),
            is_excerpt: !approval.is_whole(),
            repeats: approval
                .details
                .repeats
                .map(|repeat| (repeat.id.to_string(), rfc3339(repeat.used_ms))),
            excludes_caller: terms.is_some_and(|terms| terms.excluded_account.is_some()),
            counts_accounts: terms.is_some_and(|terms| terms.counts_accounts),
            by: question.by,
            needs: question.needs,
            answers: answers.collect(),
            asked: rfc3339(approval.asked_ms),
            until: rfc3339(approval.until_ms),
            request: (approval.used_by).map(|(_, request)| format!("{request:032x}")),
        }
    }
}

impl Approvals {
    pub fn new(page: &approval::Page, with_arguments: bool) -> Self {
        let approvals = page.approvals.iter();
        Self {
            approvals: approvals
                .map(|approval| Approval::new(approval, with_arguments))
                .collect(),
            total: page.total,
            open: page.open.len() as u32,
        }
    }
}

impl GetApprovals {
    pub fn query(self) -> approval::Query {
        approval::Query::List {
            open: !self.closed,
            skip: self.skip,
            most: self.limit.unwrap_or(u32::MAX),
        }
    }
}

impl Approval {
    /// The person who has asked, with all their names.
    pub fn named_person(&self) -> Option<String> {
        Some(self.names.long(self.person.as_ref()?))
    }

    /// Its caller in a table: the person, or the grant beside its client.
    pub fn asker(&self) -> String {
        match (&self.person, &self.client) {
            (Some(person), _) => self.names.short(person),
            (None, Some(client)) => format!("{client} ({})", self.grant),
            (None, None) => self.grant.clone(),
        }
    }
}
