//! What a command prints about a change that a gateway has stored.

use daemon_base::remark;
use proto::{
    admin::{control::Written, policies::Compared, stop::Confirmed},
    printable,
};

/// On standard error, so that a token can be the only output.
pub fn explain(done: &str, written: &Written) {
    for remark in &written.remarks {
        eprintln!("{remark}");
    }
    if let Some(compared) = &written.compared {
        eprint!("{}", compared_text(compared));
    }
    let here = match written.active {
        true => "active on this node",
        false => "committed, and not yet active on this node: see `tollgate status`",
    };
    eprintln!("{done}, version {}, {here}", written.version);
    explain_nodes(written.nodes.as_ref());
}

pub fn explain_nodes(nodes: Option<&Confirmed>) {
    let Some(nodes) = nodes else { return };
    let is_alone = nodes.confirmed.len() + nodes.unheard.len() == 1;
    if !is_alone && !nodes.confirmed.is_empty() {
        remark!("confirmed by {}", nodes.confirmed.join(", "));
    }
    for unheard in &nodes.unheard {
        remark!("NOT CONFIRMED by {}: {}", unheard.node, unheard.why);
    }
    if !nodes.unheard.is_empty() {
        remark!(
            "The change is stored. A node follows it once it hears the leader, and without a \
             leader serves the grant for at most `cluster.freshness_max`."
        );
    }
    for remark in &nodes.remarks {
        remark!("warning: {remark}");
    }
}

/// What changes in a policy, and for whom.
pub fn compared_text(compared: &Compared) -> String {
    let new = &compared.new_revision;
    let mut lines = vec![match &compared.old_revision {
        Some(old) if old == new => format!("nothing changes; revision {new}"),
        Some(old) => format!("revision {old} → {new}"),
        None if compared.version.is_some() => format!("revision {new}"),
        None => format!("the policy is new; revision {new}"),
    }];
    lines.extend(compared.differences.iter().map(|line| format!("  {line}")));
    let (total, named) = (compared.grants_total, compared.grants.join(", "));
    lines.push(match total.saturating_sub(compared.grants.len()) {
        _ if total == 0 => "no grant has it".to_owned(),
        0 => format!("grants that have it ({total}): {named}"),
        more => format!("grants that have it ({total}): {named} and {more} more"),
    });
    lines
        .iter()
        .map(|line| format!("{}\n", printable::line(line)))
        .collect()
}
