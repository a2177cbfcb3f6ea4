//! Tries a call as a grant. The first click shows what its policy decides, and sends nothing. The second makes the call.

use super::{
    trial_fields::{self, Typed},
    url, why_unusable,
};
use crate::{
    Failure, Page, Reply, Section, Visit, activity, policy_url, reasons,
    ui::{
        self, Tone,
        field::{Field, Problems, hidden},
    },
};
use daemon_api::tool_result::ToolResult;
use daemon_base::{hash::fingerprint, terminal::capital};
use maud::{Markup, html};
use proto::{
    admin::{
        Binding, GetGrant,
        editor::{CallAsGrant, Called, GetPolicy, TryCall},
        servers::GetTools,
    },
    policy::report::UNDETERMINED,
};
use serde_json::Value;

const PATH: &str = "grants/try";
/// Characters of a result that are shown.
const RESULT_CHARS: usize = 100_000;

/// The call that the form describes.
struct TrialCall<'a> {
    grant: &'a str,
    is_for_people: bool,
    /// Why the grant lets no call pass, whatever its policy says.
    why_unusable: Option<&'static str>,
    binding: &'a Binding,
    tool: &'a str,
    /// The name that agents call it by.
    public_name: &'a str,
    arguments: String,
}

pub(super) async fn show(visit: Visit) -> Reply {
    page(&visit, &visit.query()?).await
}

pub(super) async fn submit(visit: Visit) -> Reply {
    page(&visit, &visit.form()?).await
}

async fn page(visit: &Visit, typed: &Typed) -> Reply {
    let text = |name: &str| typed.get(name).map_or("", String::as_str);
    let grant = visit
        .call(GetGrant {
            id: text("name").to_owned(),
        })
        .await?;
    let chosen = grant
        .servers
        .iter()
        .find(|binding| binding.server == text("server"));
    let binding = chosen
        .or(grant.servers.first())
        .ok_or_else(|| Failure::missing("This grant has no server: change it to give it one."))?;
    let listed = visit
        .call(GetTools {
            server: binding.server.clone(),
            ..GetTools::default()
        })
        .await;
    let tools = listed.as_ref().map_or(&[][..], |listed| &listed.tools);
    let named = tools.iter().find(|tool| tool.name == text("tool"));
    let definition = named.or(tools.first().filter(|_| !visit.is_form));
    let tool = definition.map_or(text("tool").trim(), |tool| &tool.name);
    let schema = definition.map_or(&Value::Null, |tool| &tool.input_schema);
    let overridden = listed
        .as_ref()
        .ok()
        .and_then(|listed| listed.overrides.get(tool)?.get("name"));

    let mut problems = Problems::default();
    let call = TrialCall {
        grant: &grant.id,
        is_for_people: grant.who.is_some(),
        why_unusable: why_unusable(&grant.state),
        binding,
        tool,
        public_name: overridden.map_or(tool, String::as_str),
        arguments: trial_fields::read(tool, schema, typed, &mut problems).to_string(),
    };
    let outcome = match visit.is_form && problems.is_empty() {
        false => Ok(html! {}),
        // A call that has changed since its decision was shown is only decided again.
        true if text("send") == call.fingerprint() => call.send(visit).await,
        true => call.decide(visit).await,
    };
    let outcome = outcome
        .unwrap_or_else(|failure| ui::notice(Tone::Bad, ui::message(&capital(&failure.message))));
    let servers: Vec<_> = grant
        .servers
        .iter()
        .map(|binding| (&*binding.server, &*binding.server))
        .collect();
    let names: Vec<_> = tools
        .iter()
        .map(|tool| (&*tool.name, &*tool.name))
        .collect();
    let tool_field = Field::new("tool", "Tool", tool);
    let body = html! {
        form.card.narrow #choice action=(visit.url(PATH)) data-auto {
            div.stack.pad {
                (hidden("name", &grant.id))
                div.columns {
                    (Field::new("server", "Server", &binding.server).select(&servers))
                    @if names.is_empty() { (tool_field) } @else { (tool_field.select(&names)) }
                }
                @if let Err(failure) = &listed { (ui::notice(Tone::Warn, ui::message(&failure.message))) }
                button.button.no-script { "Choose" }
            }
        }
        @if !tool.is_empty() {
            form.card.narrow id={ "call-" (fingerprint(&format!("{} {tool}", binding.server))) } method="post" action=(visit.url(PATH)) data-in-place {
                div.stack.pad {
                    (visit.token()) (hidden("name", &grant.id)) (hidden("server", &binding.server)) (hidden("tool", tool))
                    (trial_fields::show(tool, schema, typed, &problems))
                    div { button.button.primary { "Show the decision" } }
                    @if !outcome.0.is_empty() { div.stack #outcome tabindex="-1" data-focus { (outcome) } }
                }
            }
        }
    };
    let page = Page::new(
        Section::Grants,
        &format!("Try a call as {}", grant.id),
        body,
    );
    Ok(page
        .back(url(visit, &grant.id), &grant.id)
        .refused_if(!problems.is_empty())
        .into())
}

impl TrialCall<'_> {
    fn fingerprint(&self) -> String {
        fingerprint(&format!(
            "{} {} {} {}",
            self.grant, self.binding.server, self.tool, self.arguments
        ))
    }

    async fn decide(&self, visit: &Visit) -> Result<Markup, Failure> {
        if let Some(why) = self.why_unusable {
            return Ok(ui::notice(Tone::Bad, html! { b { "Denied. " } (why) }));
        }
        let Some(policy) = &self.binding.policy else {
            return Ok(ui::notice(
                Tone::Bad,
                html! { b { "Denied. " } (reasons::sentence("no_policy", "")) },
            ));
        };
        let document = visit
            .call(GetPolicy {
                name: policy.clone(),
            })
            .await?
            .document;
        let tried = visit
            .call_with(
                TryCall {
                    tool: self.tool.to_owned(),
                    arguments: Some(self.arguments.clone()),
                    server: Some(self.binding.server.clone()),
                },
                document,
            )
            .await?;
        let rule = tried.rule.as_deref().unwrap_or_default();
        let (tone, verdict) = match &*tried.code {
            "admit" => (Tone::Good, "The policy allows this call."),
            _ if tried.admitted => (
                Tone::Warn,
                "The policy is in shadow mode, so this call runs. It would stop the call otherwise.",
            ),
            "approval" => (Tone::Warn, "The policy makes this call wait."),
            UNDETERMINED => (
                Tone::Plain,
                "The decision depends on the tool's definition.",
            ),
            _ => (Tone::Bad, "The policy denies this call."),
        };
        Ok(html! {
            (ui::notice(tone, html! {
                b { (verdict) " " }
                @if !["admit", UNDETERMINED].contains(&&*tried.code) { (reasons::sentence(&tried.code, rule)) " " }
                a href=(policy_url(visit, policy, &self.binding.server, rule)) {
                    "See the policy " (ui::text(policy)) @if let Some(line) = tried.line { ", line " (line) }
                }
                @if let Some(message) = tried.message.as_ref().filter(|_| !tried.admitted) {
                    p { "The agent reads: " q { (ui::text(message)) } }
                }
                @for detail in &tried.details { p { (ui::text(&capital(detail))) } }
            }))
            p.muted { "Nothing was sent to the server. A real call can still be denied by a used-up limit, a mark, a stop, a changed tool definition, a decision server or a rule about the person." }
            @if self.is_for_people {
                p.muted { "This grant is for people who sign in, so only they can make a real call with it." }
            } @else if visit.may::<CallAsGrant>() {
                div { button.button.danger name="send" value=(self.fingerprint()) { "Make the real call" } }
                p.muted { "The real call counts against this grant's limits, appears in its activity, and can set marks on it. If it passes, the tool really runs." }
                @if tried.code == "approval" {
                    p { "This page then waits for an answer under " a href=(visit.url("approvals")) target="_blank" { "Approvals, in another tab" } "." }
                }
            }
        })
    }

    async fn send(&self, visit: &Visit) -> Result<Markup, Failure> {
        let request = CallAsGrant {
            grant: self.grant.to_owned(),
            server: self.binding.server.clone(),
            tool: self.public_name.to_owned(),
        };
        let Called {
            response: text,
            request,
        } = visit.call_with(request, self.arguments.clone()).await?;
        let response: Value = serde_json::from_str(&text).unwrap_or_default();
        let result = response.get("result").map_or(
            ToolResult {
                text,
                is_error: true,
            },
            ToolResult::of,
        );
        let shown: String = result.text.chars().take(RESULT_CHARS).collect();
        let tone = if result.is_error {
            Tone::Bad
        } else {
            Tone::Good
        };
        Ok(html! {
            (ui::notice(tone, html! {
                (outcome(&response, &request)) " "
                a href=(activity::url(visit, "request", &request)) { "See its record" }
            }))
            (ui::code("result", if shown.len() < result.text.len() { "The beginning of what the agent gets" } else { "What the agent gets" }, &shown))
        })
    }
}

/// What has become of the request with this id, by its response.
fn outcome(response: &Value, request: &str) -> String {
    let result = &response["result"];
    let denial = &result["_meta"]["dev.tollgate/denial"];
    let text = |name: &str| denial[name].as_str().unwrap_or_default();
    // A server can send what looks like a denial, but it does not know the request's id.
    let is_own = denial["requestId"] == request;
    let sentence = match result {
        // Only the reply to a call that was cut has a stop without its target as the rule.
        _ if is_own && text("rule") == "(stop)" => {
            "A stop has ended the call. The tool may have run."
        }
        _ if is_own && text("code") == "approval" => {
            "The call was not approved, so the tool has not run."
        }
        _ if is_own => {
            let reason = reasons::sentence(text("code"), text("rule"));
            return format!("The gateway has denied the call, so the tool has not run. {reason}");
        }
        Value::Null => "The call has failed without a result. The tool may have run.",
        _ if result["isError"] == true => {
            "The call was sent to the server, and the agent gets an error."
        }
        _ => "The tool has run.",
    };
    sentence.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_denial_is_told_from_an_error_even_if_a_server_imitates_one() {
        let denial = json!({ "code": "limit", "requestId": "a1" });
        let denied =
            json!({ "result": { "isError": true, "_meta": { "dev.tollgate/denial": denial } } });
        assert!(outcome(&denied, "a1").ends_with("has not run. It would exceed a limit."));
        assert!(outcome(&denied, "b2").contains("was sent to the server"));
        assert!(outcome(&json!({ "error": { "code": -32603 } }), "a1").contains("may have run"));
        assert_eq!(outcome(&json!({ "result": {} }), "a1"), "The tool has run.");
    }
}
