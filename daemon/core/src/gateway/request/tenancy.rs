//! How the stages behave, which depends on whether the gateway serves many clients or one.

/// The stages read these settings, and never ask which kind of gateway they are part of.
#[derive(Debug)]
pub struct Tenancy {
    /// A request waits for a place in the audit queue. A sole client's gateway has no such queue.
    pub queues_records: bool,
    /// The gateway checks a message's version. Without that, client and server negotiate it.
    pub checks_versions: bool,
    /// A request is sent again in the era that its server speaks. Without that, the client hears
    /// the rejection and tries another era itself.
    pub changes_era: bool,
    /// A server that declines `initialize` is probed, before the client's own `initialize` tries
    /// the other transport.
    pub probes_transport: bool,
    /// The gateway listens for a server's changes in a session of its own. The session of a sole
    /// client always has its stream open.
    pub watches_servers: bool,
    /// The credentials for a server are the operator's, so a client does not hear what the server
    /// says of them.
    pub hides_credential_errors: bool,
    /// A grant can name only the tasks that it has begun.
    pub separates_tasks: bool,
    /// A Legacy request in a session of its server goes on when its client leaves. A sole client
    /// leaves only by cancelling.
    pub outlasts_client: bool,
    /// Much work for rules waits for its grant's turn. A sole client has nobody to share with, and
    /// its process ends as soon as the last line of its command has been read.
    pub takes_turns: bool,
    /// An agent is told the id of its approval. A sole client is not, because an agent with a shell
    /// on the same machine could then approve its own call.
    pub names_approvals: bool,
    /// A posture asks the client's user where that is possible, because the user is the operator.
    pub asks_user_for_postures: bool,
    /// The catalog gets every list of tools, and not only those that a rule needs.
    pub notes_every_list: bool,
    /// A mark names its server after the policy's file, because the server has no name of its own.
    pub names_server_by_policy: bool,
    /// The server may be another gateway, which has the same tool for connecting an account.
    pub may_front_gateway: bool,
}

impl Tenancy {
    /// The daemon.
    pub const MANY_CLIENTS: Self = Self {
        queues_records: true,
        checks_versions: true,
        changes_era: true,
        probes_transport: true,
        watches_servers: true,
        hides_credential_errors: true,
        separates_tasks: true,
        outlasts_client: true,
        takes_turns: true,
        names_approvals: true,
        asks_user_for_postures: false,
        notes_every_list: false,
        names_server_by_policy: false,
        may_front_gateway: false,
    };

    /// `tollgate wrap` and `tollgate connect`.
    pub const ONE_CLIENT: Self = Self {
        queues_records: false,
        checks_versions: false,
        changes_era: false,
        probes_transport: false,
        watches_servers: false,
        hides_credential_errors: false,
        separates_tasks: false,
        outlasts_client: false,
        takes_turns: false,
        names_approvals: false,
        asks_user_for_postures: true,
        notes_every_list: true,
        names_server_by_policy: true,
        may_front_gateway: true,
    };
}
