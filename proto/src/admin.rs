//! The admin API: every call with its request and its reply, as plain data. Never a token, a whole hash or an
//! upstream's secret, but for the one reply that hands over a join token.

pub mod access;
pub mod approvals;
pub mod connections;
pub mod control;
pub mod dashboard;
pub mod editor;
pub mod figures;
pub mod marks;
pub mod members;
pub mod nodes;
pub mod people;
pub mod pins;
pub mod policies;
pub mod sentences;
pub mod servers;
pub mod sign_ins;
pub mod stop;
pub mod trail;
pub mod troubles;
pub mod usage;

use people::AdminRole;
use proto_ledger::command::Role;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::collections::BTreeMap;

/// A request of the admin API. Its type says how and where it is sent, and what the reply is.
pub trait AdminCall: Serialize + DeserializeOwned {
    const FORM: Form;
    const PATH: &'static str;
    /// The lowest role that may send it.
    const ROLE: AdminRole = AdminRole::Admin;
    type Reply: Serialize + DeserializeOwned;
}

/// How a request is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// `GET` with the fields as query.
    Get,
    /// `POST` with the fields as JSON.
    Post,
    /// `POST` with the fields as query; the body is a document, or empty.
    Document,
}

impl Form {
    pub fn method(self) -> http::Method {
        match self {
            Self::Get => http::Method::GET,
            Self::Post | Self::Document => http::Method::POST,
        }
    }
}

/// A route that answers with JSON.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    pub form: Form,
    pub path: &'static str,
    pub role: AdminRole,
    /// What it does, in one sentence.
    pub about: &'static str,
    pub request: fn(&mut SchemaGenerator) -> Schema,
    pub reply: fn(&mut SchemaGenerator) -> Schema,
}

macro_rules! calls {
    ($(#[doc = $about:literal] $role:ident $form:ident $path:literal $request:ty => $reply:ty;)+) => {
        $(impl AdminCall for $request {
            const FORM: Form = Form::$form;
            const PATH: &'static str = $path;
            const ROLE: AdminRole = AdminRole::$role;
            type Reply = $reply;
        })+

        /// Every route but [`METRICS`] and [`OPENAPI`]. The OpenAPI document, the reference page and the list of the public surface are made from it.
        pub const ROUTES: &[Route] = &[$(Route {
            form: Form::$form,
            path: $path,
            role: AdminRole::$role,
            about: $about.trim_ascii(),
            request: <$request as JsonSchema>::json_schema,
            reply: SchemaGenerator::subschema_for::<$reply>,
        }),+];

        /// The router reads this part of [`ROUTES`], so that the program is linked without the code of the schemas.
        const FORMS: &[(&str, Form)] = &[$(($path, Form::$form)),+];
    };
}

calls! {
    /// Shows the gateway's state.
    Viewer Get "/v1/status" GetStatus => Status;
    /// Shows the servers, policies and grants of the active view.
    Viewer Get "/v1/view" GetView => View;
    /// Lists the grants of the active view.
    Viewer Get "/v1/grants" GetGrants => Grants;
    /// Shows who calls, and in which role.
    Viewer Get "/v1/me" people::GetMe => people::Me;
    /// Lists the entries of `admin.people` with their roles.
    Admin Get "/v1/roles" people::GetRoles => people::Roles;
    /// Makes a link that signs one browser in to the dashboard; only on the Unix socket.
    Admin Post "/v1/dashboard/link" dashboard::NewLink => dashboard::Link;
    /// Lists the people who have called lately with a token of an issuer, on all nodes.
    Viewer Get "/v1/people" people::GetPeople => people::People;
    /// Finds one person by subject, name or address, with their grants and accounts.
    Viewer Get "/v1/people/one" people::GetPerson => people::PersonDetails;
    /// Lists the sign-ins of clients and the sessions of the dashboard.
    Viewer Get "/v1/sign-ins" sign_ins::GetSignIns => sign_ins::SignIns;
    /// Ends a person's sign-ins and sessions on every node, or one of them.
    Operator Post "/v1/sign-ins/end" sign_ins::SignOut => sign_ins::SignedOut;
    /// Revokes a person, and ends their sign-ins, connected accounts and approvals.
    Admin Post "/v1/people/offboard" sign_ins::Offboard => sign_ins::SignedOut;
    /// Lists who can call a tool, and why.
    Viewer Get "/v1/access" access::GetAccess => access::AccessList;
    /// Lists the known people whom a grant matches.
    Viewer Get "/v1/grants/people" access::GetGrantPeople => people::People;
    /// Shows the counters that a grant's people have of its limits.
    Viewer Get "/v1/grants/counters" access::GetGrantCounters => Limits;
    /// Says step by step what becomes of the token that is the request's body.
    Viewer Document "/v1/auth/explain" people::ExplainToken => people::Explanation;
    /// Reads the configuration again.
    Operator Post "/v1/reload" Reload => Reloaded;
    /// Lists the sessions that hold a process or a connection.
    Viewer Get "/v1/sessions" GetSessions => Sessions;
    /// Closes a session's process or connection.
    Operator Post "/v1/sessions/end" EndSession => members::Done;

    /// Shows counters that match `filter`, or the `top` fullest.
    Viewer Get "/v1/limits" GetLimits => Limits;
    /// Shows what dead nodes held of a counter, and with `allow_excess` gives it back.
    Operator Post "/v1/limits/credit" members::Credit => members::Credited;
    /// Starts a counter's present window anew.
    Operator Post "/v1/limits/reset" members::Reset => members::Done;
    /// Opens the windows that count as used up, of limits whose name contains `limit`.
    Operator Post "/v1/limits/open" members::OpenWindows => members::Done;

    /// Lists grants, policies or servers.
    Viewer Get "/v1/control" control::List => control::Resources;
    /// Finds grants, policies or servers, a page at a time.
    Viewer Get "/v1/control/search" control::Search => control::SearchPage;
    /// Shows one grant, policy or server.
    Viewer Get "/v1/control/resource" control::Show => control::Shown;
    /// Shows one grant with its servers and policies.
    Viewer Get "/v1/grants/one" GetGrant => Grant;
    /// Puts the request's body into the cluster: a policy's text, or a grant or server as JSON.
    Admin Document "/v1/control/put" control::Put => control::Written;
    /// Deletes a grant, policy or server from the cluster.
    Admin Document "/v1/control/delete" control::Delete => control::Written;
    /// Makes the cluster's servers, policies and grants equal to the request's body, which `tollgate apply --pack` prints.
    Admin Document "/v1/control/apply" control::Apply => control::Applied;
    /// Gives a grant another token; the old one stays valid for `overlap_ms`.
    Admin Post "/v1/control/rotate" control::Rotate => control::Written;
    /// Changes a grant's servers, label and end.
    Admin Post "/v1/control/amend" control::Amend => control::Written;
    /// Revokes a grant.
    Admin Post "/v1/control/revoke" control::Revoke => control::Written;
    /// Waits until a version of the control plane is active on this node.
    Viewer Get "/v1/control/await" control::AwaitControl => control::Activated;

    /// Calls a tool as a grant, with the request's body as its arguments. The call is decided, counted and recorded like any other.
    Admin Document "/v1/grants/call" editor::CallAsGrant => editor::Called;

    /// Lists the policies, each with the servers and grants that use it.
    Viewer Get "/v1/policies" editor::GetPolicies => editor::Policies;
    /// Shows one policy with its text, from a file or from the cluster.
    Viewer Get "/v1/policies/one" editor::GetPolicy => editor::PolicyText;
    /// Drafts a policy from the risk of a server's tools, and stores nothing.
    Viewer Get "/v1/policies/draft" editor::DraftPolicy => editor::Drafted;
    /// Decides a call by the policy in the request's body, and sends nothing to a server.
    Viewer Document "/v1/policies/try" editor::TryCall => editor::Tried;
    /// Compares the policy in the request's body with the present one, and changes nothing.
    Viewer Document "/v1/policies/compare" policies::ComparePolicy => policies::Compared;
    /// Lists the last versions of a policy.
    Viewer Get "/v1/policies/history" policies::GetHistory => policies::History;
    /// Stores an earlier version of a policy as its newest.
    Admin Post "/v1/policies/rollback" policies::Rollback => control::Written;

    /// Shows how servers are doing, over all nodes.
    Viewer Get "/v1/servers/health" servers::GetHealth => servers::HealthList;
    /// Connects to a server, or to the one whose document is the request's body.
    Admin Document "/v1/servers/test" servers::TestServer => servers::Tested;
    /// Seals the secret in the request's body for `{ sealed: … }` in a stored server, and stores nothing.
    Admin Document "/v1/servers/seal" editor::SealSecret => editor::SealedSecret;
    /// Lists a server's tools with their risk.
    Viewer Get "/v1/servers/tools" servers::GetTools => servers::Tools;
    /// Shows the definitions of a server that are new or have changed, whole.
    Viewer Get "/v1/servers/changes" pins::GetChanges => pins::Changes;
    /// Accepts the changed definitions whose digests are the request's body, all or none.
    Admin Document "/v1/servers/accept" pins::AcceptChanges => members::Done;
    /// Lists the definitions of a server whose doubt is settled.
    Viewer Get "/v1/servers/settled" pins::GetSettled => pins::Settlements;
    /// Settles the doubt about the risk of one definition, on every node.
    Admin Post "/v1/servers/settle" pins::SettleTool => members::Done;
    /// Takes back the answers that have settled a tool.
    Admin Post "/v1/servers/unsettle" pins::UnsettleTool => members::Done;

    /// Lists the marks that callers have.
    Viewer Get "/v1/marks" marks::GetMarks => marks::MarkList;
    /// Clears the marks of a caller on every node, and lists those that are left.
    Operator Post "/v1/marks/clear" marks::ClearMarks => marks::MarkList;

    /// Lists who has connected a server, or entered a key for it.
    Viewer Get "/v1/servers/connections" connections::GetConnections => connections::Connections;
    /// Makes a link with which a browser connects a server.
    Admin Post "/v1/servers/connect" connections::ConnectServer => connections::ConnectLink;
    /// Ends a connection to a server, or forgets a personal key.
    Admin Post "/v1/servers/disconnect" connections::DisconnectServer => connections::Disconnected;
    /// Stores a grant's personal key for a server.
    Admin Post "/v1/grants/secret" connections::PutSecret => members::Done;
    /// Counts the stored credentials of each server, and those that need an old key or are orphaned.
    Viewer Get "/v1/vault" connections::GetVault => connections::VaultPage;
    /// Seals a page of the stored credentials with the first vault key.
    Admin Post "/v1/vault/reseal" connections::ResealVault => connections::VaultPage;

    /// Lists the calls that wait for a person's approval, or those that did.
    Viewer Get "/v1/approvals" approvals::GetApprovals => approvals::Approvals;
    /// Shows one approval.
    Viewer Get "/v1/approvals/one" approvals::GetApproval => approvals::Approval;
    /// The large arguments of an approval, if this node keeps them; for approvers and voters.
    Viewer Get "/v1/approvals/arguments" approvals::GetArguments => approvals::Arguments;
    /// Approves or refuses a call.
    Approver Post "/v1/approvals/answer" approvals::AnswerApproval => approvals::Approval;

    /// Lists the stops in force.
    Viewer Get "/v1/stops" stop::GetStops => stop::Stops;
    /// Waits until this node has the stops of a version of the control plane.
    Viewer Get "/v1/stops/await" stop::AwaitStops => members::Done;
    /// Names the calls that this node has just cut, and that may run on at their servers.
    Viewer Get "/v1/stops/uncancelled" stop::GetUncancelled => stop::Uncancelled;
    /// Stops a grant, a person, a tool, a server or all calls, on every node.
    Operator Post "/v1/stops/put" stop::PutStop => stop::Confirmed;
    /// Ends a stop.
    Operator Post "/v1/stops/resume" stop::Resume => stop::Confirmed;

    /// Finds lines in the audit trail of all nodes.
    Viewer Get "/v1/audit" trail::GetAudit => trail::AuditPage;
    /// Finds one node's part of those lines. Nodes ask each other this.
    Viewer Get "/v1/audit/part" trail::GetAuditPart => trail::AuditPart;
    /// Counts the calls in the audit trail of all nodes.
    Viewer Get "/v1/audit/usage" trail::GetUsage => trail::Usage;
    /// Shows calls, denials, failures and cost of all nodes, for any of the last 400 days.
    Viewer Get "/v1/usage" usage::GetTotals => usage::Totals;

    /// Shows calls, denials and latency of all nodes over the last 24 hours at most.
    Viewer Get "/v1/figures" figures::GetFigures => figures::Figures;
    /// Tells another node when some callers' calls have last succeeded here, and failed since.
    Viewer Get "/v1/figures/streaks" figures::GetStreaks => figures::Streaks;

    /// Shows the cluster and its members.
    Viewer Get "/v1/cluster" members::GetCluster => members::Cluster;
    /// Shows this node's release, its troubles, and digests of its files. Nodes ask each other this.
    Viewer Get "/v1/cluster/node" nodes::GetNode => nodes::NodeReport;
    /// Makes a token with which one node can join.
    Admin Post "/v1/cluster/token" members::NewToken => members::Token;
    /// Removes nodes, by name or id.
    Admin Post "/v1/cluster/remove" members::Remove => members::Done;
    /// Lets nodes stay whose removal has not taken effect yet, by name or id.
    Admin Post "/v1/cluster/cancel-removal" members::CancelRemoval => members::Done;
    /// Notes that removed nodes no longer run, by name or id.
    Admin Post "/v1/cluster/forget" members::Forget => members::Done;
    /// How far this node's clock is from the ledger's.
    Viewer Get "/v1/cluster/clock" members::GetClock => members::ClockOffset;
    /// Copies the state into a new file on the gateway's machine.
    Admin Post "/v1/cluster/snapshot" members::Snapshot => members::Snapped;
    /// Accepts the present time after clocks jumped.
    Admin Post "/v1/cluster/accept-clock" members::AcceptClock => members::Done;
}

/// How requests to a path are sent; `None`: there is no such path.
pub fn form(path: &str) -> Option<Form> {
    let route = FORMS.iter().find(|(known, _)| *known == path);
    let form = route.map(|(_, form)| *form);
    form.or([METRICS, OPENAPI].contains(&path).then_some(Form::Get))
}

/// `GET /metrics`: the text that Prometheus reads.
pub const METRICS: &str = "/metrics";
/// `GET /v1/openapi.json`: the description of all routes.
pub const OPENAPI: &str = "/v1/openapi.json";

#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetStatus {}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetView {}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetGrants {}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetGrant {
    pub id: String,
}

/// Reads the configuration again.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Reload {}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetSessions {}

/// Closes the process or the connection of a session.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EndSession {
    pub session: String,
}

/// The sessions that hold a process or a connection on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Sessions {
    pub sessions: Vec<SessionRow>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct SessionRow {
    pub server: String,
    /// `None`: all grants use it.
    pub grant: Option<String>,
    /// Its name, as in the audit trail.
    pub session: String,
    /// Whether several clients use it.
    pub shared: bool,
    /// Calls and streams.
    pub in_flight: usize,
    pub idle_s: u64,
}

/// Most counters in one reply.
pub const COUNTERS_MAX: usize = 1_000;

/// The state of the gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Status {
    pub version: String,
    pub pid: u32,
    /// Seconds since it started.
    pub uptime_s: u64,
    /// A view is active, the audit trail accepts calls and the gateway is not draining.
    pub ready: bool,
    pub draining: bool,
    /// Revision of the active view.
    pub revision: Option<u64>,
    /// Servers in the view.
    pub servers: usize,
    /// Grants in the view.
    pub grants: usize,
    pub sessions: usize,
    /// The issuers of `auth`, with the age of their keys.
    #[serde(default)]
    pub issuers: Vec<people::IssuerStatus>,
    /// What the servers' lists of tools show to be wrong.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The stops in force on this node.
    #[serde(default)]
    pub stops: Vec<stop::Stop>,
    /// Why the last reload was rejected, if it was: the view before it stays active.
    #[serde(default)]
    pub reload_error: Option<String>,
    /// The keys that have changed in the files, and take effect only with a restart.
    #[serde(default)]
    pub needs_restart: Vec<String>,
    /// The cluster's part of the view.
    pub control: Option<control::ClusterView>,
    /// Its place in the cluster.
    pub node: NodeStatus,
    /// Windows that count as used up, if the leader replied.
    #[serde(default)]
    pub used_up: Option<UsedUp>,
    /// Quota that nodes have taken with them or hold in silence, if the leader replied.
    #[serde(default)]
    pub lost: Vec<LostQuota>,
    /// The bounds that have refused a caller since this node started.
    #[serde(default)]
    pub bounds_reached: Vec<ReachedBound>,
    /// All that is wrong with this node, and with its cluster as a whole.
    #[serde(default)]
    pub troubles: Vec<troubles::Trouble>,
    pub audit: AuditStatus,
}

/// A bound that has refused a caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReachedBound {
    /// Its key in the configuration, such as `bounds.sessions_grant`.
    pub key: String,
    /// What it bounds, in words.
    pub meaning: String,
    /// How many requests or connections it has refused.
    pub refused: u64,
    /// When it last did, milliseconds since 1970.
    pub last_unix_ms: u64,
    /// The grant that was refused last, if the caller was identified.
    pub grant: Option<String>,
    /// The server that this caller wanted, if one was chosen.
    pub server: Option<String>,
}

/// A node's state in its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeStatus {
    pub name: String,
    pub role: Role,
    pub leads: bool,
    /// It is a single gateway, which no other node can join.
    #[serde(default)]
    pub is_alone: bool,
    /// It knows a leader.
    pub has_leader: bool,
    /// Why it cannot lease quota, and what to do; none: it can.
    pub problem: Option<String>,
    /// Counters that the node keeps in memory.
    pub counters: usize,
}

/// The state of the audit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditStatus {
    /// Calls can be recorded.
    pub ready: bool,
    /// What is wrong with the disk of the data directory, if that is why they cannot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// Records that wait for the sink.
    pub queued: usize,
    /// Records that may wait.
    pub places: usize,
    /// Calls rejected so far because they could not be recorded.
    pub refused: u64,
    /// Rejected requests so far that were counted instead of recorded one by one.
    pub suppressed: u64,
}

/// The active view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct View {
    pub revision: u64,
    pub servers: Vec<Server>,
    /// Policies by name, once for each server that uses them.
    pub policies: Vec<Policy>,
    pub grants: Vec<Grant>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Server {
    pub name: String,
    /// Where it is from: `file` or `cluster`.
    pub origin: String,
    /// `http` or `stdio`.
    pub transport: String,
    /// The URL without user, password and query, or the program without its arguments.
    pub target: String,
}

/// A policy on one server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Policy {
    pub name: String,
    pub server: String,
    /// Where its document is from: `file` or `cluster`.
    pub origin: String,
    /// Changes with the document's meaning.
    pub revision: String,
    /// How many limits it has, including those that add up a grant's sessions.
    pub limits: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Grant {
    pub id: String,
    /// Where it is from: `file` or `cluster`.
    pub origin: String,
    /// A name for people.
    pub label: Option<String>,
    /// The beginning of each of its tokens' hashes: enough to tell two apart.
    pub tokens: Vec<String>,
    /// Those of `tokens` that a rotation has replaced, each with its end, RFC 3339.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub former_tokens: BTreeMap<String, String>,
    /// The people whom it is for in place of tokens, such as `groups=support`.
    #[serde(default)]
    pub who: Option<String>,
    /// It gives nothing: its policies apply beside those of its people's grants.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restricts: bool,
    /// The grant to which it is an exception. Its servers, budget and end include that grant's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extends: Option<String>,
    /// The servers that this exception has only from that grant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inherited: Vec<String>,
    /// The restrictions that this exception lifts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lifts: Vec<String>,
    /// Its budget in words, such as `500 per month, and 50 for each person`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub budget: Option<String>,
    /// `active`, `expired`, `revoked`, or `not active` on this node.
    pub state: String,
    /// RFC 3339.
    pub expires: Option<String>,
    /// Where it may go.
    pub servers: Vec<Binding>,
}

/// What a grant may use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Binding {
    pub server: String,
    /// The policy there; none: every call is denied.
    pub policy: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Grants {
    pub grants: Vec<Grant>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Reloaded {
    /// Revision of the view that is now active.
    pub revision: u64,
    /// The keys that have changed in the files, and take effect only with a restart.
    #[serde(default)]
    pub needs_restart: Vec<String>,
    /// What is probably not meant, such as an empty file of grants or the entry of a stored grant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Which counters to show.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetLimits {
    /// Only counters whose limit, scope value or key contains this.
    pub filter: Option<String>,
    /// Only so many, the fullest first. Otherwise by limit.
    pub top: Option<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Limits {
    /// At most [`COUNTERS_MAX`].
    pub counters: Vec<Counter>,
    /// How many there were before the bound.
    pub total: usize,
    /// The ledger replied. Otherwise counters are shown as this node knew them last.
    pub ledger: bool,
    /// Why no quota can be leased, if that is so.
    pub problem: Option<String>,
    /// Windows that count as used up because it is not known what was charged in them.
    pub used_up: Option<UsedUp>,
    /// Why counters may be missing that fit the filter.
    pub incomplete: Option<String>,
}

/// Windows that count as used up after `recover`, `restore` or `accept-clock`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UsedUp {
    /// Those that had begun by this time (RFC 3339).
    pub until: String,
    /// Limits with such a window at present.
    pub limits: u64,
    /// When the last of these windows ends (RFC 3339).
    pub end: String,
}

/// Quota that one node had when it ended or fell silent, and had not reported as spent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LostQuota {
    pub node: String,
    /// The node has ended. Otherwise it does not answer, and can still return the quota.
    pub ended: bool,
    /// Counters of which it had a lease.
    pub counters: u64,
    /// Limits of which it had an allowance, which is a part of each of their counters.
    pub limits: u64,
    /// When the last of these windows ends (RFC 3339).
    pub end: String,
}

/// One counter in its present window.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Counter {
    /// `server/policy/tool/counter`; empty where this node does not know the limit.
    pub limit: String,
    pub counter: String,
    /// The limit's identity hash, as in audit lines.
    pub identity: String,
    /// Over what it counts: `session`, `grant`, `server`, `all`.
    pub scope: String,
    /// Of which session, grant or server; empty where this node has not met the counter.
    pub scope_value: String,
    /// The name and the subject of the person whose counter it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub person: Option<String>,
    /// The value of `key`, if the limit has one.
    pub key: Option<String>,
    /// `minute`, `90s`, `month` …; `in flight` for concurrency.
    pub window: String,
    /// Milliseconds until the window ends; none for concurrency.
    pub ends_ms: Option<u64>,
    /// What was spent, as a decimal number. Other nodes report their part every two seconds.
    pub used: String,
    /// At most, as a decimal number.
    pub max: String,
    /// Used of max, in tenths of a percent; may exceed 1,000 when `max` was lowered. It is 0
    /// for a counter that has ended.
    pub used_permille: u64,
    /// What dead nodes held unspent when they last reported. It is gone until the window ends, unless it is
    /// credited.
    pub lost: String,
    /// Who leased how much, for limits that the ledger holds.
    pub holders: Vec<members::Holder>,
    /// Whether calls are still charged to it.
    #[serde(default)]
    pub state: CounterState,
}

/// A counter stays in the ledger until its window is over, even if its limit goes before that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CounterState {
    /// Calls are charged to it.
    #[default]
    InForce,
    /// No call is charged to it, because its limit or its grant was changed or is gone.
    Ended,
}

impl Counter {
    pub fn has_ended(&self) -> bool {
        self.state == CounterState::Ended
    }
}

/// Why a request is rejected for the value of one of its fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldError {
    /// Its name in the request.
    pub field: &'static str,
    pub message: String,
}

impl FieldError {
    pub fn new(field: &'static str, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { field, message }
    }
}

impl From<FieldError> for String {
    fn from(error: FieldError) -> Self {
        error.message
    }
}

/// A node whose part is missing from a reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Unheard {
    pub node: String,
    pub why: String,
}

/// The reply to a request that failed, with a 4xx or 5xx status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Failure {
    pub error: String,
}
