//! `tollgate limits`

use super::{status::Gateway, table::table};
use anyhow::bail;
use daemon_api::client::ClientError;
use daemon_base::remark;
use daemon_laptop::protect::overview;
use proto::admin::{
    Counter, GetGrant, GetLimits, Limits, LostQuota, UsedUp,
    members::{Credit, Credited, Holder, OpenWindows, Reset},
};
use proto_ledger::time::span;
use std::process::ExitCode;

#[rustfmt::skip]
const HEADING: [&str; 11] = [
    "LIMIT", "SCOPE", "KEY", "WINDOW", "USED", "MAX", "SHARE", "ENDS IN",
    "LOST", "LEASED TO", "COUNTER",
];
/// The columns after these mean something only in a gateway.
const LOCAL_COLUMNS: usize = 8;

/// Arguments of `tollgate limits`.
#[derive(Debug, clap::Args)]
pub struct LimitsArgs {
    #[command(flatten)]
    gateway: Gateway,
    #[command(subcommand)]
    command: Command,
}

/// What to show or change.
#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Show counters in their present windows, by limit
    ///
    /// USED counts the units that were spent, as nodes report them every two seconds. LOST is what
    /// dead nodes held unspent when they last reported: it is unavailable until the window ends,
    /// unless `tollgate limits credit` returns it. LEASED TO names the nodes with what each has
    /// spent or still holds. COUNTER is the counter's key; if
    /// this node does not know a counter's name, it shows only the key. SHARE says `ended` if no call
    /// is charged to the counter any more, because its limit or its grant was changed or is gone.
    ///
    /// The exit code is 1 if no quota can be leased.
    #[command(visible_alias = "list")]
    Show {
        /// Only counters whose limit (server/policy/tool/counter), scope value or key contains this, those of the grant with
        /// this id, or the one with this key; `*` stands for any characters. A grant's id matches no longer id
        filter: Option<String>,
        /// Show the counters of your protected servers, even if there is a gateway
        #[arg(long)]
        wrap: bool,
    },
    /// Show the fullest counters first
    ///
    /// The exit code is 1 if no quota can be leased.
    Top {
        /// How many
        #[arg(default_value_t = 10, value_name = "N")]
        count: usize,
        /// Show the counters of your protected servers, even if there is a gateway
        #[arg(long)]
        wrap: bool,
    },
    /// Make quota available again that was lost when a node died
    ///
    /// Each node reserves a part of a limit in advance. If the node crashes, is removed, or is silent
    /// for ten minutes, the unused rest of that part is lost until the window ends. The node may have
    /// used some of that rest after its last report, so giving it back can let calls exceed the limit.
    ///
    /// Without --allow-excess, this command only shows the lost amount, and exits with 1 if there is any.
    Credit {
        #[command(flatten)]
        which: Which,
        /// Give the lost amount back, although calls may then exceed the limit by that amount. The audit trail records this
        #[arg(long)]
        allow_excess: bool,
    },
    /// Start a counter's present window anew, as if nothing had been used
    ///
    /// The whole limit is available again. Together with the calls before the reset, up to twice the
    /// limit's max can therefore pass in this window. The audit trail records the reset.
    Reset {
        /// The counter: its key as `tollgate limits show` prints it, or a text that fits only one counter. With --all: only
        /// limits (server/policy/tool/counter) whose name contains this text
        #[arg(required_unless_present = "all")]
        counter: Option<String>,
        /// Instead of one counter, open every limit that has denied all calls since `recover`,
        /// `restore` or `accept-clock`. Each goes on from its last known count, so what was spent
        /// after that count can be spent again. Other counters are not changed
        #[arg(long)]
        all: bool,
    },
}

/// Which counter.
#[derive(Debug, clap::Args)]
struct Which {
    /// The counter: its key as `tollgate limits show` prints it, or a text that fits only one counter
    counter: String,
}

/// Runs `tollgate limits`.
pub fn run(args: LimitsArgs) -> anyhow::Result<ExitCode> {
    let gateway = &args.gateway;
    let show = |filter: Option<String>, top, wrap: bool| {
        anyhow::ensure!(
            !(wrap && gateway.is_named()),
            "--wrap reads no gateway: leave it out, or name no gateway"
        );
        let is_filtered = filter.is_some();
        let (filter, pattern) = super::filter::split(filter);
        let query = GetLimits { filter, top };
        let is_local = wrap || gateway.monitors_protected();
        let mut limits = if is_local {
            overview::limits(&query)?
        } else {
            gateway.call(&query)?
        };
        if let (Some(text), None, false) = (&query.filter, &pattern, is_local) {
            leave_out_longer_ids(gateway, &mut limits, text)?;
        }
        let unwanted = limits.counters.extract_if(.., |counter| {
            let key = counter.key.as_deref().unwrap_or_default();
            !super::filter::matches(
                pattern.as_deref(),
                [&*counter.limit, &counter.scope_value, key]
                    .into_iter()
                    .chain(counter.limit.split('/')),
            )
        });
        limits.total = limits.total.saturating_sub(unwanted.count());
        let is_unmatched = is_filtered
            && limits.counters.is_empty()
            && limits.problem.is_none()
            && limits.used_up.is_none()
            && limits.incomplete.is_none();
        gateway.print(&limits, |limits| {
            if is_unmatched {
                "no counters in use match this filter\n".into()
            } else if is_local {
                text_with(limits, LOCAL_COLUMNS)
            } else {
                text(limits)
            }
        })?;
        Ok(ExitCode::from(u8::from(limits.problem.is_some())))
    };
    match args.command {
        Command::Show { filter, wrap } => show(filter, None, wrap),
        Command::Top { count, wrap } => show(None, Some(count), wrap),
        Command::Credit {
            which,
            allow_excess,
        } => {
            let counter = find(gateway, which.counter)?.counter;
            let credited = gateway.call(&Credit {
                counter,
                allow_excess,
            })?;
            gateway.print(&credited, credited_text)?;
            Ok(ExitCode::from(u8::from(credited.lost != "0")))
        }
        Command::Reset {
            counter: limit,
            all: true,
        } => {
            let which = if limit.is_some() {
                " of those limits"
            } else {
                ""
            };
            gateway.show(&OpenWindows { limit }, |_| {
                format!("no window{which} counts as used up any more; those that were counted exactly stay as they are\n\
                 note: each has opened at its known count, so what was spent after that count can be spent twice\n")
            })?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Reset { counter, .. } => {
            let counter = find(gateway, counter.unwrap_or_default())?.counter;
            let reset = Reset {
                counter: counter.clone(),
            };
            gateway.show(&reset, |_| "the counter's window begins anew\n".to_owned())?;
            // The window may have ended meanwhile, and then nobody holds anything of it.
            let holders = find(gateway, counter)
                .into_iter()
                .flat_map(|found| found.holders);
            let holding = holders.filter(|one| one.leased != one.spent);
            let nodes = Vec::from_iter(holding.map(|one| one.node)).join(", ");
            if !nodes.is_empty() {
                remark!(
                    "note: what is held at {nodes} counts in the new window, with the calls that \
                     were not reported yet; `tollgate status` names nodes that do not answer"
                );
            }
            Ok(ExitCode::SUCCESS)
        }
    }
}

fn credited_text(credited: &Credited) -> String {
    let Credited {
        credited,
        lost,
        max,
    } = credited;
    match (&**credited, &**lost) {
        ("0", "0") => "nothing was lost in the present window, as far as is known. What a dead node held counts as lost once \
                       it has started again, was removed, or was silent for ten minutes\n"
            .to_owned(),
        (units, "0") => format!(
            "{units} given back: in this window, up to {units} more than before may now be charged beyond the max of \
             {max}\n"
        ),
        (_, units) => format!(
            "nothing given back: dead nodes held {units} when they last reported, and may have spent them since.\n\
             --allow-excess gives them back: up to {units} more than the max of {max} may then be charged\n"
        ),
    }
}

/// The one counter that a text fits.
fn find(gateway: &Gateway, counter: String) -> anyhow::Result<Counter> {
    let query = GetLimits {
        filter: Some(counter.clone()),
        top: None,
    };
    let mut found = gateway.call(&query)?;
    leave_out_longer_ids(gateway, &mut found, &counter)?;
    if !found.ledger {
        bail!(
            "the ledger cannot be reached: try again when `tollgate cluster status` shows a leader"
        );
    }
    let mut rates = found
        .counters
        .iter()
        .filter(|counter| counter.ends_ms.is_some() && !counter.has_ended());
    match (rates.next(), rates.next()) {
        (Some(one), None) => Ok(one.clone()),
        (None, _) => {
            bail!(
                "`{counter}` fits no counter that is in use: see `tollgate limits show`{}",
                found.used_up.as_ref().map_or_else(String::new, |used_up| {
                    format!("\n{}", used_up_text(used_up))
                })
            )
        }
        (Some(_), Some(_)) => {
            let shown = text(&found);
            bail!("`{counter}` fits several counters: name one by its key\n{shown}")
        }
    }
}

/// The gateway searches by parts of names, but whoever names the grant `g1` does not mean `g11`.
fn leave_out_longer_ids(gateway: &Gateway, found: &mut Limits, text: &str) -> anyhow::Result<()> {
    let is_of_another = |counter: &Counter| {
        matches!(&*counter.scope, "grant" | "caller" | "session")
            && counter.scope_value.contains(text)
            && counter.scope_value.split('/').next() != Some(text)
            && !counter.limit.contains(text)
            && !counter.key.as_ref().is_some_and(|key| key.contains(text))
    };
    if found.counters.iter().any(is_of_another) && is_grant(gateway, text)? {
        let others = found
            .counters
            .extract_if(.., |counter| is_of_another(counter));
        found.total = found.total.saturating_sub(others.count());
    }
    Ok(())
}

fn is_grant(gateway: &Gateway, id: &str) -> anyhow::Result<bool> {
    let Err(error) = gateway.call(&GetGrant { id: id.to_owned() }) else {
        return Ok(true);
    };
    match error.downcast_ref() {
        Some(ClientError::Rejected { status, .. }) if *status == http::StatusCode::NOT_FOUND => {
            Ok(false)
        }
        Some(ClientError::NoRoute { .. }) => Ok(false),
        _ => Err(error),
    }
}

/// One line on windows that count as used up.
pub(super) fn used_up_text(used_up: &UsedUp) -> String {
    let UsedUp { until, limits, end } = used_up;
    format!(
        "USED UP: what was charged before {until} is not known, so the windows of {limits} limits that had begun by then \
         count as used up, the last until {end}; `tollgate limits reset --all` opens them"
    )
}

/// One line on quota that a node has taken with it.
pub(super) fn lost_text(lost: &LostQuota) -> String {
    let parts = [
        (lost.counters, "a lease of", "counter"),
        (lost.limits, "an allowance of", "limit"),
    ];
    let parts = parts.into_iter().filter(|(count, ..)| *count > 0);
    let parts: Vec<String> = parts
        .map(|(count, what, noun)| {
            let plural = if count == 1 { "" } else { "s" };
            format!("{what} {count} {noun}{plural}")
        })
        .collect();
    let LostQuota { node, end, .. } = lost;
    let parts = parts.join(" and ");
    if lost.ended {
        format!(
            "LOST: {node} has ended with {parts}, which no call can use until {end} at the latest; \
             `tollgate limits show` has the amounts"
        )
    } else {
        format!(
            "HELD: {node} does not answer and has {parts}, which no call can use until it is back, \
             or until {end} at the latest"
        )
    }
}

fn text(limits: &Limits) -> String {
    text_with(limits, HEADING.len())
}

fn text_with(limits: &Limits, columns: usize) -> String {
    let mut out = String::new();
    if let Some(problem) = &limits.problem {
        out += &format!("NO QUOTA CAN BE LEASED: {problem}; see `tollgate cluster status`\n");
    }
    if !limits.ledger {
        out += "this is what this node knew last:\n";
    }
    if let Some(used_up) = &limits.used_up {
        out += &format!("{}\n", used_up_text(used_up));
    }
    if limits.counters.is_empty() {
        out += match (limits.ledger, &limits.used_up) {
            (false, _) => "no counters are known here\n",
            (true, None) => "no counters: nothing was charged in a present window\n",
            (true, Some(_)) => "no counters: nothing was charged since\n",
        };
    } else {
        out += &counters_text(limits, columns);
    }
    if let Some(why) = &limits.incomplete {
        out += &format!("{why}\n");
    }
    out
}

fn counters_text(limits: &Limits, columns: usize) -> String {
    let row = |counter: &Counter| {
        let permille = counter.used_permille;
        let (max, share) = if counter.has_ended() {
            (String::new(), "ended".to_owned())
        } else {
            (
                counter.max.clone(),
                format!("{}.{} %", permille / 10, permille % 10),
            )
        };
        vec![
            match counter.limit.is_empty() {
                true => format!("(limit {})", counter.identity),
                false => counter.limit.clone(),
            },
            match counter.scope_value.is_empty() {
                true => counter.scope.clone(),
                false => format!("{} {}", counter.scope, counter.scope_value),
            },
            counter.key.clone().unwrap_or_default(),
            counter.window.clone(),
            counter.used.clone(),
            max,
            share,
            counter
                .ends_ms
                .map_or_else(String::new, |ms| span(ms.div_ceil(1_000))),
            counter.lost.clone(),
            leased(&counter.holders),
            counter.counter.clone(),
        ]
    };
    let rows = limits
        .counters
        .iter()
        .map(|own| row(own).into_iter().take(columns));
    let mut out = table(&HEADING[..columns], &[4, 5, 6, 7, 8], rows);
    let shown = limits.counters.len();
    if limits.total > shown {
        out += &format!("{shown} of {} counters\n", limits.total);
    }
    out
}

/// `a 12, b 8`: what each node has leased and not returned.
fn leased(holders: &[Holder]) -> String {
    let holders = holders.iter().filter(|holder| holder.leased != "0");
    let all: Vec<String> = holders
        .map(|holder| format!("{} {}", holder.node, holder.leased))
        .collect();
    all.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_shown_with_what_is_used_and_when_the_window_ends() {
        let counter = Counter {
            person: None,
            state: proto::admin::CounterState::InForce,
            limit: "flux/images/generate_image/_rate_minute".into(),
            counter: "1f".repeat(16),
            identity: "00".repeat(16),
            scope: "grant".into(),
            scope_value: "ci".into(),
            key: None,
            window: "minute".into(),
            ends_ms: Some(40_001),
            used: "30".into(),
            max: "30".into(),
            used_permille: 1_000,
            lost: "5".into(),
            holders: vec![
                Holder {
                    node: "a".into(),
                    leased: "20".into(),
                    spent: "18".into(),
                    granted: "20".into(),
                    returned: "0".into(),
                    lost: "5".into(),
                },
                Holder {
                    node: "b".into(),
                    leased: "10".into(),
                    spent: "10".into(),
                    granted: "10".into(),
                    returned: "0".into(),
                    lost: "0".into(),
                },
            ],
        };
        let unnamed = Counter {
            limit: String::new(),
            scope_value: String::new(),
            ..counter.clone()
        };
        let limits = Limits {
            counters: vec![counter, unnamed],
            total: 5,
            ledger: true,
            problem: None,
            used_up: None,
            incomplete: Some("there may be more".into()),
        };
        let shown = text(&limits);
        let key = "1f".repeat(16);
        let unknown = format!("(limit {})", "00".repeat(16));
        for part in [
            "grant ci",
            "minute",
            "100.0 %",
            "41 s",
            "a 20, b 10",
            "2 of 5 counters",
            "there may be more",
            &key,
            &unknown,
        ] {
            assert!(shown.contains(part), "{part} in {shown}");
        }
        let mut none = Limits {
            counters: Vec::new(),
            total: 0,
            ledger: false,
            problem: Some("no leader replies".into()),
            used_up: None,
            incomplete: None,
        };
        let shown = text(&none);
        assert!(shown.contains("NO QUOTA CAN BE LEASED: no leader replies"));
        assert!(shown.contains("no counters are known here"), "{shown}");
        (none.ledger, none.problem) = (true, None);
        assert!(text(&none).contains("nothing was charged in a present window"));
        none.used_up = Some(UsedUp {
            until: "2026-11-02T10:00:00Z".into(),
            limits: 3,
            end: "2026-12-01T00:00:00Z".into(),
        });
        let shown = text(&none);
        assert!(shown.contains("3 limits") && shown.contains("reset --all"));
        assert!(!shown.contains("in a present window"), "{shown}");
    }

    #[test]
    fn a_credit_says_by_how_much_the_limit_may_be_exceeded() {
        let of = |credited: &str, lost: &str| {
            credited_text(&Credited {
                credited: credited.into(),
                lost: lost.into(),
                max: "100".into(),
            })
        };
        assert!(of("0", "0").contains("nothing was lost"));
        assert!(of("0", "27").contains("up to 27 more than the max of 100 may then be charged"));
        assert!(of("27", "0").contains("up to 27 more"));
    }
}
