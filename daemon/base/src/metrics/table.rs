//! Every metric, once: constants, descriptions and the series without labels are made from here, and the documentation
//! is tested against it.

/// What kind of metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Counter,
    Gauge,
    Histogram,
}

#[derive(Clone, Copy, Debug)]
pub struct Row {
    pub name: &'static str,
    pub kind: Kind,
    /// Its labels. Values are server names of the configuration or words of the code, never anything of a client.
    pub labels: &'static [&'static str],
    /// Its meaning, with its unit.
    pub help: &'static str,
}

macro_rules! metrics {
    ($($constant:ident: $kind:ident $name:literal [$($label:literal),*] $help:literal;)+) => {
        $(pub(super) const $constant: &str = $name;)+

        /// Every metric in the order of the documentation.
        pub const TABLE: &[Row] = &[$(Row {
            name: $name,
            kind: Kind::$kind,
            labels: &[$($label),*],
            help: $help,
        }),+];
    };
}

metrics! {
    REQUESTS: Counter "tollgate_requests_total" ["server", "decision", "code"]
        "Requests of identified callers that ended, by decision (allow, deny, shadow, refuse, error) and code (none if allowed).";
    STAGE: Histogram "tollgate_stage_seconds" ["stage"]
        "Seconds spent in each stage of a request: identify, scan, decide, forward, relay.";
    REQUEST: Histogram "tollgate_request_seconds" ["server"]
        "Seconds from a request's arrival to the end of its reply, without streams that only listen.";
    IN_FLIGHT: Gauge "tollgate_in_flight" ["server"]
        "Calls that were forwarded and have not ended, without streams that only listen.";
    CONNECTIONS: Gauge "tollgate_connections" []
        "Open connections of clients.";
    SESSIONS: Gauge "tollgate_sessions" []
        "Sessions that hold a process or a connection on this node.";
    PROCESSES: Gauge "tollgate_processes" ["server"]
        "Child processes of a stdio server.";
    STDIO_SKIPPED: Counter "tollgate_stdio_skipped_lines_total" ["server"]
        "Lines on a stdio server's standard output that were no JSON-RPC messages and were skipped.";
    UPSTREAM_ERRORS: Counter "tollgate_upstream_errors_total" ["server", "code"]
        "Requests that failed at the server, by what happened. A 429 is upstream_throttled, and another failing status upstream_status.";
    SERVER_HEALTH: Gauge "tollgate_server_health" ["server", "state"]
        "1 for the health of a server as this node has last seen it, and 0 for its earlier states: unused, healthy, degraded, failing, throttled, silent.";
    REFUSALS: Counter "tollgate_refusals_total" ["reason"]
        "Bodies and headers refused as unreadable or against the protocol, by reason.";
    IDENTIFY_FAILURES: Counter "tollgate_identify_failures_total" ["reason"]
        "Requests rejected before a grant was known, by reason.";
    FINDS: Counter "tollgate_mask_finds_total" ["server", "side", "kind"]
        "Values that masks have found, by side (args, result) and kind (secret, card, iban, ssn, email, ip, phone, field, pattern).";
    RULES_APPLIED: Counter "tollgate_rules_applied_total" ["server", "rule"]
        "What rules have done besides denying: results withheld or cut, arguments set, marks given, questions to a decider, and the verdicts of scanners (withheld, cut, set, mark, decider, scan_pass, scan_rewrite, scan_block, scan_unscanned).";
    DEFINITIONS_CHANGED: Gauge "tollgate_definitions_changed" ["server"]
        "Tools, prompts and instructions that a server lists in a form that no operator has accepted.";
    TOOL_ERRORS: Counter "tollgate_tool_errors_total" ["server", "result"]
        "Calls that a server has answered with an error: tool_error (a result with isError), rpc_error.";
    BUDGET_SPENT: Gauge "tollgate_budget_spent_ratio" ["grant"]
        "The share of a grant's budget that is spent or lost in its window, from 0 to 1. Only voters have it.";
    FAILING_CALLERS: Gauge "tollgate_failing_callers" []
        "Pairs of a caller and a tool whose last ten or more calls have failed, on all nodes together, up to 100. Only the leader counts them.";
    SERVER_BUSY: Counter "tollgate_server_busy_total" ["server"]
        "Requests that were denied because one of the server's own limits was reached.";
    REFUNDS: Counter "tollgate_refunds_total" ["server"]
        "Charges refunded because the upstream certainly did not act.";
    HTTP_ERRORS: Counter "tollgate_http_protocol_errors_total" []
        "Connections that ended in an HTTP protocol error.";
    RELOADS: Counter "tollgate_config_reloads_total" ["result"]
        "Reloads of the configuration by result: ok or error.";
    RELOAD_OK: Gauge "tollgate_config_last_reload_success" []
        "1 if the last reload took effect, 0 if the old view was kept.";
    REVISION: Gauge "tollgate_view_revision" []
        "Revision of the active view, counted from 1 at the start.";
    CONTROL_VERSION: Gauge "tollgate_control_version" []
        "Version of the cluster's control plane in the active view.";
    CONTROL_AGE: Gauge "tollgate_control_age_seconds" []
        "Seconds since a majority confirmed that this version was the newest; -1 if none ever did.";
    CONTROL_UNRESOLVED: Gauge "tollgate_control_unresolved" []
        "Grants, policies and servers of the cluster that cannot be activated on this node.";
    FILES_DIGEST: Gauge "tollgate_files_digest" []
        "A number for what decides calls in this node's files. It is equal on nodes of one release that agree, and 0 where the files have no grants, policies or servers.";
    BACKUP_OK: Gauge "tollgate_backup_last_success" []
        "1 if the last scheduled backup was made, 0 if it failed. It is absent without a schedule.";
    CERTIFICATE_END: Gauge "tollgate_certificate_end_timestamp_seconds" []
        "When the first of the listeners' certificates expires, seconds since 1970. It is absent without TLS.";
    TROUBLE: Gauge "tollgate_trouble" ["kind"]
        "1 while this node finds a trouble of this kind, else 0. Only the leader finds all troubles of the ledger.";
    LEDGER_LEADER: Gauge "tollgate_ledger_leader" []
        "1 if this node knows a leader of the ledger, else 0.";
    LEDGER_OUTSTANDING: Gauge "tollgate_ledger_outstanding" []
        "Requests of this node that wait for the ledger's leader.";
    LEDGER_MEMBERS: Gauge "tollgate_ledger_members" ["of"]
        "Nodes of the cluster as this node knows them: voters, voters_reachable (by this node, itself included), clients.";
    LEDGER_COUNTERS: Gauge "tollgate_ledger_counters" []
        "Counters with a running window in the ledger; 0 where this node does not lead.";
    LEDGER_CONFLICTS: Gauge "tollgate_ledger_conflicts" []
        "Limits that nodes define differently; the smallest max of a voter applies. 0 where this node does not lead.";
    RAFT_LEADS: Gauge "tollgate_raft_leads" []
        "1 if this node leads the ledger.";
    RAFT_TERM: Gauge "tollgate_raft_term" []
        "Raft's term, as far as this node knows.";
    RAFT_INDEX: Gauge "tollgate_raft_index" ["of"]
        "Indexes of this voter's log: last, committed, applied, snapshot.";
    RAFT_ELECTIONS: Counter "tollgate_raft_elections_total" []
        "Elections that this voter began.";
    RAFT_BATCHES: Counter "tollgate_raft_batches_total" []
        "Batches that this voter proposed while it led.";
    RAFT_COMMANDS: Counter "tollgate_raft_commands_total" []
        "Commands in those batches.";
    RAFT_REQUESTS: Gauge "tollgate_raft_requests" []
        "Requests of nodes that wait at this voter for a majority.";
    RAFT_REFUSED: Counter "tollgate_raft_refused_total" []
        "Requests that this voter refused because a node's rate or the queue's bound was reached.";
    RAFT_IGNORED: Counter "tollgate_raft_ignored_total" []
        "Messages of other voters that were ignored because they do not fit.";
    RAFT_LOG_BYTES: Gauge "tollgate_raft_log_bytes" []
        "Bytes of this voter's log on the disk.";
    RAFT_FSYNC: Histogram "tollgate_raft_fsync_seconds" []
        "Seconds that writes of this voter's log took to be on the disk.";
    PEER_CONNECTIONS: Gauge "tollgate_peer_connections" ["of"]
        "Connections between nodes: made by this node (to voters), taken from others.";
    PEER_LOST: Counter "tollgate_peer_lost_total" ["kind"]
        "Messages lost here because there was no connection or the queue was full: raft (repeated by itself), pushes (optional, they only save time).";
    PEER_SLOW: Counter "tollgate_peer_slow_total" []
        "Connections that were closed because their node did not read its answers.";
    CLOCK_OFFSET: Gauge "tollgate_clock_offset_seconds" []
        "This voter's wall clock minus the median of the reachable voters'.";
    CLOCK_WAITS: Gauge "tollgate_clock_waits" []
        "1 while this voter waits for tollgate cluster accept-clock.";
    LEASES: Counter "tollgate_leases_total" ["result"]
        "Requests for quota, by result: granted, refused, keys (too many distinct ones), unreachable, undefined, quarantined, other.";
    LEASE_PUSHES: Counter "tollgate_lease_pushes_total" ["kind"]
        "Messages of the leader without a request: recall (a call waits elsewhere for quota held here), renewed (quota that was refused may be available).";
    LEASE_WAIT: Histogram "tollgate_lease_wait_seconds" []
        "Seconds that calls waited for quota, those that were then denied among them.";
    LIMIT_WAIT: Histogram "tollgate_limit_wait_seconds" []
        "Seconds that calls waited for room in a limit with wait, those that were then denied among them.";
    UNREACHABLE: Counter "tollgate_unreachable_total" ["reason"]
        "Charges for which quota could not be obtained: no_session (no leader since the start), no_answer, stopping, held (a node that may have the rest does not answer); allowed: admitted because of on_unreachable: allow.";
    AUDIT_QUEUE: Gauge "tollgate_audit_queue" []
        "Places of the audit queue that are taken.";
    AUDIT_READY: Gauge "tollgate_audit_ready" []
        "1 if calls can be recorded, 0 while they are refused with code audit.";
    AUDIT_REFUSED: Counter "tollgate_audit_refused_total" []
        "Calls refused because the audit queue had no room in time.";
    AUDIT_SUPPRESSED: Counter "tollgate_audit_suppressed_total" []
        "Rejections that have no audit line of their own, only a share in a suppressed count.";
    OPERATION: Histogram "mcp_server_operation_duration_seconds" ["mcp_method_name", "error_type"]
        "Seconds from a request's arrival to the end of its reply, as OpenTelemetry's conventions for MCP define it; only while spans are exported.";
    SPANS_EXPORTED: Counter "tollgate_spans_exported_total" []
        "Spans that the collector has taken.";
    SPANS_DROPPED: Counter "tollgate_spans_dropped_total" ["reason"]
        "Spans that were lost, by reason: queue (it was full), collector (it did not take them), rate (over 100 requests a second had a sampled parent or failed).";
    BUILD: Gauge "tollgate_build_info" ["version"]
        "Always 1; the version of this build.";
}
