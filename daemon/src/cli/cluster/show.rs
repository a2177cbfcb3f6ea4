//! The cluster's state for people.

use crate::cli::table::{plain, table};
use daemon_admin::nodes::troubles::CLOCK_OFFSET_MS_MAX;
use proto::admin::{
    members::{Cluster, KnownMember, Led, Member},
    nodes::Fleet,
};
use proto_ledger::{
    command::Role,
    time::{rfc3339, span},
};
use std::fmt::Write as _;

pub(super) fn text(cluster: &Cluster) -> String {
    let role = role(cluster.role);
    let mut out = format!(
        "cluster {}, node {} ({}, {role})\n",
        cluster.cluster, cluster.name, cluster.node
    );
    let fresh = match cluster.fresh_age_ms {
        Some(ms) => format!("confirmed {} ago", span(ms / 1_000)),
        None => "not confirmed yet".to_owned(),
    };
    let _ = writeln!(out, "grants  {fresh}");
    if cluster.role == Role::Voter {
        let Cluster {
            term,
            committed,
            applied,
            log_bytes,
            ..
        } = cluster;
        let _ = writeln!(
            out,
            "log     term {term}, committed {committed}, applied {applied}, {log_bytes} bytes"
        );
    }
    match &cluster.led {
        Some(led) => out += &leader_text(led),
        // The gateway of the release e0417b9 names no members without a leader.
        None if cluster.known.is_empty() => {}
        None => {
            let heading = ["NODE", "ID", "ROLE", "ADDRESS", "STATE"];
            out += "\n";
            let rows = cluster.known.iter();
            out += &table(&heading, &[], rows.map(|member| known_row(cluster, member)));
        }
    }
    out.extend(cluster.fleet.as_ref().map(fleet_text));
    if let Some(slow) = &cluster.slow_disk {
        let _ = write!(out, "\nSLOW DISK: {slow}.\n");
    }
    if let Some(problem) = &cluster.problem {
        let _ = write!(out, "\nNO QUOTA CAN BE LEASED: {problem}.\n");
    } else if !cluster.starting.is_empty() {
        let voters = cluster.starting.join(", ");
        let _ = write!(
            out,
            "\nNOT CAUGHT UP: {voters}. Wait before you stop another voter.\n"
        );
    }
    out
}

fn fleet_text(fleet: &Fleet) -> String {
    let rows = fleet.nodes.iter().map(|node| {
        let state = match (&node.unready, &node.troubles[..]) {
            (Some(_), _) => "NOT READY",
            (None, []) => "ready",
            (None, _) => "IN TROUBLE",
        };
        let files = node.digest.as_deref().and_then(|digest| digest.get(..8));
        [&node.name, &node.release, state, files.unwrap_or("none")]
    });
    let ended = fleet.ended.iter().map(|name| [name, "", "shut down", ""]);
    let mut out = format!(
        "\n{}",
        table(
            &["NODE", "RELEASE", "SERVING", "FILES"],
            &[],
            rows.chain(ended)
        )
    );
    let problems = fleet.problems();
    out.extend((!problems.is_empty()).then_some("\n"));
    for (title, sentence) in problems {
        let _ = writeln!(
            out,
            "{}: {}.",
            title.to_uppercase(),
            plain(sentence.trim_end_matches('.'))
        );
    }
    if !fleet.differences.is_empty() {
        out += "A call is decided by the node that it reaches: give all nodes the same files, and reload them.\n";
    }
    out
}

/// A member as this node sees it without a leader.
fn known_row<'a>(cluster: &Cluster, member: &'a KnownMember) -> [&'a str; 5] {
    [
        &member.name,
        &member.node,
        role(member.role),
        &member.address,
        match member.reachable {
            _ if member.node == cluster.node => "this node",
            Some(true) => "reachable",
            Some(false) => "UNREACHABLE",
            None => "",
        },
    ]
}

fn leader_text(led: &Led) -> String {
    let mut out = format!(
        "ledger  {}, {} counters, {} limits, control version {}, rules {}\n\n",
        rfc3339(led.now_ms),
        led.counters,
        led.limits,
        led.control_version,
        led.rules_version
    );
    let heading = ["NODE", "ID", "ROLE", "ADDRESS", "STATE", "MATCHED", "CLOCK"];
    out += &table(&heading, &[5, 6], led.members.iter().map(row));
    for problem in problems(led) {
        let _ = write!(out, "\n{problem}\n");
    }
    out
}

fn row(member: &Member) -> Vec<String> {
    let votes = member.role == Role::Voter;
    let state = match member {
        Member { leaving: true, .. } => "leaving",
        Member { leader: true, .. } => "leads",
        Member {
            reachable: false, ..
        } => "UNREACHABLE",
        Member { learner: true, .. } => "learner",
        _ => "follows",
    };
    let state = match (votes, state) {
        (false, "follows") => "leases",
        (_, state) => state,
    };
    vec![
        member.name.clone(),
        member.node.clone(),
        role(member.role).to_owned(),
        member.address.clone(),
        state.to_owned(),
        match votes {
            true => member.matched.to_string(),
            false => String::new(),
        },
        member
            .clock_offset_ms
            .map_or_else(String::new, |ms| format!("{ms:+} ms")),
    ]
}

fn role(role: Role) -> &'static str {
    match role {
        Role::Voter => "voter",
        Role::Client => "client",
    }
}

/// What an operator should know, each with what to do.
fn problems(led: &Led) -> Vec<String> {
    let mut problems = Vec::new();
    let voters = led
        .members
        .iter()
        .filter(|member| member.role == Role::Voter);
    let full: Vec<&Member> = voters
        .clone()
        .filter(|m| !m.learner && !m.leaving)
        .collect();
    let waiting: Vec<&str> = voters
        .filter(|member| member.learner && !member.leaving)
        .map(|member| member.name.as_str())
        .collect();
    let away: Vec<&Member> = full
        .iter()
        .copied()
        .filter(|m| !m.reachable && !m.leader)
        .collect();
    let spare = full.len().saturating_sub(1) / 2;
    match full.len() {
        n if n % 2 == 0 => problems.push(format!(
            "{n} VOTERS tolerate no more failures than {}: join one more.",
            n - 1
        )),
        1 if waiting.is_empty() && led.members.len() > 1 => problems.push(
            "ONE VOTER: when it fails, nothing can be leased. Two more make the cluster bear the loss of one.".to_owned(),
        ),
        1 if !waiting.is_empty() => problems.push(format!(
            "{} waits for one more voter to join: the number of voters stays odd.",
            waiting.join(", ")
        )),
        _ => {}
    }
    if !away.is_empty() {
        let names: Vec<&str> = away.iter().map(|member| member.name.as_str()).collect();
        let left = spare.saturating_sub(away.len());
        problems.push(format!(
            "{} UNREACHABLE: {left} more voters may fail. A node that is lost for good: `tollgate cluster remove {}`, then join a new one. Joining needs a running voter with `ca.key`.",
            names.join(", "),
            names.join(" ")
        ));
    }
    let pending = led.members.iter().filter_map(Member::pending_removal);
    problems.extend(pending.map(|what| format!("REMOVAL PENDING: {what}.")));
    for stray in &led.strays {
        let name = &stray.name;
        problems.push(format!("{name} MAY STILL SERVE: it was removed at {} without hearing of that, and follows no stop. If it no longer runs: `tollgate cluster forget {name}`.", stray.removed));
    }
    let is_off = |member: &&Member| {
        member
            .clock_offset_ms
            .is_some_and(|ms| ms.abs() > CLOCK_OFFSET_MS_MAX)
    };
    for member in led.members.iter().filter(is_off) {
        problems.push(format!("WRONG CLOCK on {}: its audit lines have wrong times, and it may reject valid tokens. Run NTP there.", member.name));
    }
    for conflict in &led.conflicts {
        let sources: Vec<String> = conflict
            .sources
            .iter()
            .map(|(node, max)| format!("{node} has {max}"))
            .collect();
        problems.push(format!(
            "DIFFERENT LIMITS: {}: {}. The smallest of a voter applies.",
            conflict.limit,
            sources.join(", ")
        ));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::admin::members::Conflict;

    fn member(name: &str, role: Role) -> Member {
        Member {
            node: format!("{:016x}", name.len()),
            name: name.into(),
            address: format!("{name}:7421"),
            role,
            leader: name == "a",
            learner: false,
            leaving: false,
            reachable: true,
            matched: 41,
            clock_offset_ms: Some(-3),
            rules_max: 1,
            has_failing_disk: false,
        }
    }

    fn cluster(members: Vec<Member>) -> Cluster {
        Cluster {
            cluster: "1f".repeat(16),
            node: "0000000000000001".into(),
            name: "a".into(),
            role: Role::Voter,
            leader: None,
            term: 3,
            committed: 42,
            applied: 41,
            log_bytes: 4_096,
            fresh_age_ms: Some(900),
            known: Vec::new(),
            problem: None,
            slow_disk: None,
            starting: Vec::new(),
            troubles: Vec::new(),
            fleet: None,
            led: Some(Led {
                now_ms: 1_785_230_400_000,
                rules_version: 1,
                counters: 7,
                limits: 2,
                control_version: 5,
                clock_problem: None,
                members,
                strays: Vec::new(),
                conflicts: Vec::new(),
            }),
        }
    }

    #[test]
    fn a_healthy_cluster_is_a_table_without_remarks() {
        let members = vec![
            member("a", Role::Voter),
            member("b", Role::Voter),
            member("c", Role::Voter),
            member("gate", Role::Client),
        ];
        let text = super::text(&cluster(members));
        for part in [
            "term 3",
            "leads",
            "follows",
            "leases",
            "-3 ms",
            "2026-07-28T09:20:00",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
        assert!(text.ends_with("-3 ms\n"), "{text}");
    }

    #[test]
    fn what_is_wrong_is_said_with_what_to_do() {
        let mut members: Vec<Member> = ["a", "b", "c"].map(|n| member(n, Role::Voter)).into();
        members[1].reachable = false;
        let mut shown = cluster(members);
        shown.problem = Some("the clock is behind: correct it".into());
        let led = shown.led.as_mut().unwrap();
        led.conflicts = vec![Conflict {
            limit: "s/p/t/c".into(),
            identity: "00".repeat(16),
            sources: vec![("a".into(), "30".into()), ("b".into(), "20".into())],
        }];
        let text = super::text(&shown);
        for part in [
            "b UNREACHABLE: 0 more voters may fail",
            "tollgate cluster remove b",
            "NO QUOTA CAN BE LEASED: the clock is behind: correct it.",
            "s/p/t/c: a has 30, b has 20",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
        let mut two: Vec<Member> = ["a", "b"].map(|n| member(n, Role::Voter)).into();
        two[1].learner = true;
        assert!(super::text(&cluster(two)).contains("b waits for one more voter"));
        let even = vec![member("a", Role::Voter), member("b", Role::Voter)];
        assert!(super::text(&cluster(even)).contains("2 VOTERS tolerate no more failures than 1"));
        let alone = vec![member("a", Role::Voter), member("gate", Role::Client)];
        assert!(super::text(&cluster(alone)).contains("ONE VOTER"));
    }

    #[test]
    fn without_a_leader_the_table_has_what_this_node_knows() {
        let mut shown = cluster(Vec::new());
        shown.led = None;
        shown.problem = Some("1 of 1 voters are not reachable: start b".into());
        let known = |name: &str, reachable| KnownMember {
            node: format!("{:016x}", name.len()),
            name: name.into(),
            address: String::new(),
            role: Role::Voter,
            votes: true,
            reachable,
        };
        shown.known = vec![
            known("a", Some(true)),
            known("bb", Some(false)),
            known("gate", None),
        ];
        let text = super::text(&shown);
        for part in [
            "a     0000000000000001  voter           this node\n",
            "bb    0000000000000002  voter           UNREACHABLE\n",
            "gate  0000000000000004  voter\n",
            "NO QUOTA CAN BE LEASED: 1 of 1 voters are not reachable: start b.\n",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }
}
