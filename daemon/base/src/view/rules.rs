//! What the configuration adds to policies: a server's pins, overrides and credentials, the deciders
//! and the scanners.

use super::{Grant, HttpTarget, Identity, View};
use proto::{
    mask::{Credential, Credentials},
    mcp::overrides::ToolOverrides,
    policy::{Budget, Policy, Prices, ServerLimit, Uses},
};
use proto_ledger::marks::report_interval_ms;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    fmt,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    sync::Arc,
    time::Duration,
};

/// What becomes of a definition that has changed.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    Hash,
    Deserialize,
    Serialize,
    schemars::JsonSchema,
    clap::ValueEnum,
)]
#[serde(rename_all = "snake_case")]
pub enum PinMode {
    /// It is reported, and passes.
    #[default]
    Watch,
    /// It is reported, left out of lists, and its calls are denied until an operator accepts it.
    Enforce,
    /// Definitions are not compared.
    Off,
}

impl PinMode {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Watch => "watch",
            Self::Enforce => "enforce",
            Self::Off => "off",
        }
    }
}

#[derive(Clone, Default, PartialEq)]
pub struct ServerRules {
    pub pin: PinMode,
    /// For how long its lists are reused. `None`: as its own hints say.
    pub list_ttl: Option<Duration>,
    pub overrides: Option<Arc<ToolOverrides>>,
    pub prices: Option<Arc<Prices>>,
    pub limits: Arc<[ServerLimit]>,
    /// Where it may post events. [`Self::ANY_ORIGIN`] cannot be configured.
    pub webhook_origins: Vec<String>,
    /// The secrets in its headers, its URL and its environment.
    pub credentials: Arc<[Box<str>]>,
    /// Those of them that no reply may repeat, even without a mask. `wrap` has them only beside
    /// a declared secret, because its client has given it all other values.
    pub hidden_credentials: Arc<[Credential]>,
    /// The declared secrets that `unmask` lets agents read. They still stay out of the log.
    pub unmasked_credentials: Arc<[Box<str>]>,
    /// The name that `unmask` takes for each declared secret that is replaced in its replies.
    pub declared_secrets: Arc<[String]>,
}

impl ServerRules {
    /// For `connect`, whose gateway decides about webhooks.
    pub const ANY_ORIGIN: &str = "*";

    /// The secrets that are taken out of the server's words before those are logged or quoted.
    pub fn never_logged(&self) -> Arc<[Box<str>]> {
        let all = self.credentials.iter().chain(&*self.unmasked_credentials);
        all.cloned().collect()
    }

    pub fn allows_webhook(&self, origin: &str) -> bool {
        let mut listed = self.webhook_origins.iter();
        listed.any(|listed| listed == origin || listed == Self::ANY_ORIGIN)
    }

    /// Its own limits, as the ledger knows them.
    pub fn limits(&self) -> impl Iterator<Item = &Arc<proto_ledger::limit::Limit>> {
        self.limits.iter().map(|own| &own.limit)
    }

    pub fn is_pinned(&self) -> bool {
        self.pin != PinMode::Off
    }

    /// Whether its calls and lists may be changed or denied.
    pub fn are_active(&self) -> bool {
        self.pin == PinMode::Enforce || self.overrides.is_some()
    }
}

/// A server's own words without the credentials that it was given. Servers quote a key that they reject.
pub fn without_credentials(
    text: &str,
    configured: &[Box<str>],
    target: Option<&HttpTarget>,
) -> String {
    let presented = target.map(HttpTarget::presented).unwrap_or_default();
    let mut secrets = Vec::from_iter(configured.iter().chain(&presented));
    secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
    let text = secrets.iter().fold(text.to_owned(), |text, secret| {
        let encoded: String = url::form_urlencoded::byte_serialize(secret.as_bytes()).collect();
        text.replace(&***secret, "***").replace(&encoded, "***")
    });
    // The words may be JSON, with escapes.
    let searched: Vec<_> = (secrets.iter().filter_map(|secret| Credential::new(secret))).collect();
    let credentials = Credentials {
        configured: &searched,
        presented: &[],
    };
    let masked = credentials.masked(text.as_bytes(), None);
    masked.map_or(text, |(masked, _)| String::from_utf8_lossy(&masked).into())
}

impl fmt::Debug for ServerRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ServerRules({:?}, {:?})", self.pin, self.overrides)
    }
}

/// An outside decision server.
#[derive(Debug)]
pub struct Decider {
    /// Its evaluation endpoint.
    pub target: HttpTarget,
    pub timeout: Duration,
    /// For how long an answer is used for equal questions.
    pub cache: Duration,
    /// The words that its questions have in the place of the usual ones.
    pub words: BTreeMap<String, String>,
    /// Whether the ids of subjects and resources are percent-encoded.
    pub encodes_ids: bool,
}

/// An outside scanner.
#[derive(Debug, PartialEq)]
pub struct Scanner {
    pub target: HttpTarget,
    pub api: ScannerApi,
    /// Which of NeMo's configurations checks the texts. `None`: the server's default.
    pub config_id: Option<String>,
    pub timeout: Duration,
    /// Most bytes of text that the scanner is given of one message.
    pub text_bytes_max: usize,
    /// A sentence that it blocks or rewrites while it works.
    pub objects_to: Option<String>,
}

impl Scanner {
    /// Changes with each setting on which the scanner's verdicts may depend.
    pub fn fingerprint(&self) -> u64 {
        let target = &self.target;
        let settings = (
            &target.url,
            &target.headers,
            &self.config_id,
            &self.objects_to,
        );
        BuildHasherDefault::<DefaultHasher>::new().hash_one(settings)
    }
}

/// The API that a scanner speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ScannerApi {
    /// `/v1/checks` of NeMo Guardrails.
    Nemo,
    /// The generic guardrail API of LiteLLM.
    Litellm,
}

/// Which rules beyond those over a tool's arguments a view has anywhere. Without any, a call does no work for them.
#[derive(Clone, Copy, Debug, Default)]
pub struct RulesInUse {
    pub any: bool,
    pub leaves_placeholders: bool,
    pub sets_marks: bool,
    /// This view or an earlier one sets or reads marks. They outlast the policy that has set them.
    pub has_marks: bool,
    /// Names or arguments of calls may be changed.
    pub edits_calls: bool,
    /// It is the view of a `wrap`, whose user's other ones may have any rules.
    pub is_of_sole_client: bool,
    /// `protect` has put that `wrap` before its server.
    pub is_protected: bool,
}

impl RulesInUse {
    pub(super) fn of(view: &View, earlier: Option<&View>) -> Self {
        let uses = || view.policies.values().map(|used| &used.policy.uses);
        let has_marks = view.rules.is_of_sole_client
            || earlier.is_some_and(|earlier| earlier.rules.has_marks)
            || uses().any(|uses| !uses.marks_set.is_empty() || !uses.marks_read.is_empty());
        Self {
            has_marks,
            any: has_marks
                || uses().any(|uses| uses.any)
                || view
                    .servers
                    .values()
                    .any(|server| server.rules.are_active()),
            leaves_placeholders: uses().any(|uses| uses.leaves_placeholders),
            sets_marks: uses().any(|uses| !uses.marks_set.is_empty()),
            edits_calls: uses().any(|uses| uses.edits_arguments)
                || view
                    .servers
                    .values()
                    .any(|server| server.rules.overrides.is_some()),
            is_of_sole_client: view.rules.is_of_sole_client,
            is_protected: view.rules.is_protected,
        }
    }
}

fn policies(grant: &Grant) -> impl Iterator<Item = &Policy> {
    grant
        .servers
        .values()
        .filter_map(|binding| binding.policy.as_deref())
}

impl Grant {
    /// A sentence if the grant has a budget that no call can be charged to.
    pub fn idle_budget(&self) -> Option<String> {
        let bindings = self.servers.values();
        let prices = bindings.flat_map(|binding| &binding.server.rules.prices);
        let has_price = prices
            .flat_map(|prices| &prices.written)
            .any(|(_, price)| price.units > 0);
        (self.terms.budget.is_some() && !self.revoked && !has_price).then(|| {
            format!(
                "grant {}: its budget counts nothing, because none of its servers has `prices`",
                self.id
            )
        })
    }
}

impl View {
    /// The policies that a caller has at any server: those of its grant, or of every grant that is for the person.
    pub fn policies_of<'v>(
        &'v self,
        grant: &'v Grant,
        person: Option<&Identity>,
    ) -> impl Iterator<Item = &'v Policy> {
        let mut grants = person.map_or_else(|| vec![grant], |person| self.grants_for(person, 0));
        if let Some(person) = person {
            // A lifted restriction applies again once its exception has expired.
            let restrictions = self.matching_restrictions(person, None);
            grants.extend(restrictions.into_iter().map(|restriction| &**restriction));
        }
        if grant.client.is_some() {
            let all = self.grants.samples().into_iter().map(|other| &**other);
            grants.extend(all.filter(|other| other.client == grant.client && !other.revoked));
        }
        grants.into_iter().flat_map(policies)
    }

    /// How often the calls of a caller are reported so that its marks go on. `None`: no policy gives it any.
    pub fn mark_report_interval_ms(&self, grant: &Grant, person: Option<&Identity>) -> Option<u64> {
        let marking = self
            .policies_of(grant, person)
            .filter(|policy| !policy.uses.marks_set.is_empty());
        marking
            .map(|policy| report_interval_ms(policy.uses.marks_last_ms))
            .min()
    }

    /// The budgets of the grants that have a server and are not revoked, each once.
    pub fn budgets(&self) -> impl Iterator<Item = &Arc<Budget>> {
        let mut seen = HashSet::new();
        let grants = self
            .grants
            .samples()
            .into_iter()
            .filter(|own| own.terms.budget.is_some() && !own.revoked);
        let budgets = grants.filter_map(|grant| grant.servers.values().next()?.budget.as_ref());
        budgets.filter(move |budget| seen.insert(Arc::as_ptr(budget).addr()))
    }

    /// The limits that the ledger must know for this view. One may come several times.
    pub fn limits(&self) -> impl Iterator<Item = &Arc<proto_ledger::limit::Limit>> {
        let of_policies = self.policies.values().flat_map(|used| &used.policy.limits);
        let of_budgets = self.budgets().flat_map(|budget| budget.limits());
        let of_servers = self.servers.values().flat_map(|own| own.rules.limits());
        of_policies.chain(of_budgets).chain(of_servers)
    }

    /// Sentences about policies that do not fit a server or a grant which they are bound to.
    fn misplaced_rules(&self) -> BTreeSet<String> {
        let (mut sentences, mut seen) = (BTreeSet::new(), HashSet::new());
        let bindings = self
            .grants
            .samples()
            .into_iter()
            .filter(|grant| !grant.revoked)
            .flat_map(|grant| grant.servers.values().map(move |binding| (grant, binding)));
        for (grant, binding) in bindings {
            let (Some(policy), server) = (&binding.policy, &binding.server) else {
                continue;
            };
            if policy.uses.reads_claims && grant.who.is_none() {
                sentences.insert(format!("policy {}: a grant without `who` has this policy, and its callers have no claims, so calls that need one are denied", policy.name));
            }
            let overrides = server
                .rules
                .overrides
                .iter()
                .filter(|_| seen.insert((&policy.name, &server.name)));
            for (own, shown) in overrides.flat_map(|overrides| overrides.renamed()) {
                if let Some(name) = policy.misses_renamed(own, shown) {
                    sentences.insert(format!("policy {}: `{name}` does not cover the tool that the server {} shows as `{shown}`: a policy names it by its own name, `{own}`", policy.name, server.name));
                }
            }
        }
        sentences
    }

    /// A sentence for each decider and scanner of a policy that the configuration lacks.
    pub fn unknown_outsiders(&self, policy_name: &str, uses: &Uses) -> Vec<String> {
        let deciders = uses.deciders.iter();
        let deciders = deciders.filter(|name| !self.deciders.contains_key(*name));
        let deciders = deciders.map(|name| {
            format!(
                "policy {policy_name}: `authorize` names {name}, which is not among `deciders`, \
                 so its calls are denied"
            )
        });
        let scanners = uses.scanners.iter();
        let scanners = scanners.filter(|name| !self.scanners.contains_key(*name));
        let scanners = scanners.map(|name| {
            format!(
                "policy {policy_name}: `scan` names {name}, which is not among `scanners`, so its \
                 calls are denied or their results withheld"
            )
        });
        deciders.chain(scanners).collect()
    }

    /// Sentences about rules that can never do their work: with a decider that is not configured, a mark that nothing sets,
    /// a claim of a caller who has none, or a tool under the name of its override.
    pub fn idle_rules(&self) -> BTreeSet<String> {
        let mut sentences = self.misplaced_rules();
        let mut grants = self.grants.samples();
        grants.retain(|grant| !grant.revoked);
        sentences.extend(grants.iter().filter_map(|grant| grant.idle_budget()));
        let used = || self.policies.values().map(|used| &*used.policy);
        for policy in used() {
            if policy.has_posture() && policy.check_method("tools/list").is_err() {
                sentences.insert(format!("policy {}: it denies tools/list, so a posture may not learn the definitions of tools, and then treats each as critical", policy.name));
            }
            if !policy.uses.deciders.is_empty() && policy.check_method("tools/list").is_err() {
                sentences.insert(format!("policy {}: it denies tools/list, so the types of arguments may not be checked before its deciders are asked", policy.name));
            }
            sentences.extend(self.unknown_outsiders(&policy.name, &policy.uses));
        }
        if used().all(|policy| policy.uses.marks_read.is_empty()) {
            return sentences;
        }
        // A person has the marks that any of their grants sets.
        let of_people: HashSet<&String> = self
            .with_who()
            .flat_map(|grant| policies(grant))
            .flat_map(|policy| &policy.uses.marks_set)
            .collect();
        let mut told = HashSet::new();
        let mut of_callers = BTreeMap::<_, HashSet<&String>>::new();
        for grant in &grants {
            let marks = policies(grant).flat_map(|policy| &policy.uses.marks_set);
            let caller = grant.client.as_ref().unwrap_or(&grant.id);
            of_callers.entry(caller).or_default().extend(marks);
        }
        for grant in &grants {
            let set = if grant.who.is_some() {
                &of_people
            } else {
                &of_callers[grant.client.as_ref().unwrap_or(&grant.id)]
            };
            for policy in policies(grant) {
                for mark in policy
                    .uses
                    .marks_read
                    .iter()
                    .filter(|mark| !set.contains(mark) && told.insert((&policy.name, *mark)))
                {
                    sentences.insert(format!("policy {}: `after` names the mark {mark}, which no policy of the grant {} sets, so the rule never applies", policy.name, grant.id));
                }
            }
        }
        sentences
    }
}
