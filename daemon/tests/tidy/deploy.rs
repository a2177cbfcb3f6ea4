//! The files to run Tollgate with: what they name exists, what they start can be started.

use super::{files, none, read, root};
use clap::Parser as _;
use daemon::cli::Cli;
use proto::doc;

/// The instructions of the Dockerfile, continued lines joined, comments dropped.
fn instructions() -> Vec<String> {
    let text = read("config/Dockerfile");
    let lines: Vec<&str> = text
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'))
        .collect();
    let joined = lines.join("\n").replace("\\\n", " ");
    joined
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .map(str::to_owned)
        .collect()
}

#[test]
fn the_container_copies_what_exists_and_starts_the_gateway() {
    let mut problems = Vec::new();
    for line in instructions() {
        let Some(words) = line.strip_prefix("COPY ") else {
            continue;
        };
        let words: Vec<&str> = words.split_whitespace().collect();
        if words.iter().any(|word| word.starts_with("--from")) {
            continue;
        }
        let Some((_, sources)) = words.split_last() else {
            continue;
        };
        for source in sources.iter().filter(|word| !word.starts_with("--")) {
            if !root().join(source).exists() {
                problems.push(format!("config/Dockerfile: COPY {source}: does not exist"));
            }
        }
    }
    none(problems);
    let lines = instructions();
    let list = |name: &str| -> Vec<String> {
        let found = lines
            .iter()
            .find_map(|line| line.strip_prefix(name))
            .unwrap_or_default();
        serde_json::from_str(found.trim()).unwrap_or_else(|e| panic!("{name}: {e}"))
    };
    let words: Vec<String> = list("ENTRYPOINT").into_iter().chain(list("CMD")).collect();
    assert!(
        words
            .first()
            .is_some_and(|word| word.ends_with("/tollgate")),
        "{words:?}"
    );
    Cli::try_parse_from(words).unwrap();
    assert!(
        lines.iter().any(|line| line.starts_with("USER ")),
        "the container does not run as root"
    );
}

#[test]
fn every_folder_of_the_workspace_is_copied_into_the_build() {
    let copied = instructions().join("\n");
    for folder in [
        "benches", "cluster", "config", "daemon", "docs", "loadtest", "proto",
    ] {
        assert!(
            copied.contains(&format!(" {folder} ")),
            "{folder} is missing: cargo reads every member's manifest"
        );
    }
}

#[test]
fn the_service_starts_the_gateway_with_options_that_parse() {
    let unit = read("config/tollgate.service");
    let mut seen = 0;
    for line in unit.lines() {
        let command = ["ExecStart=", "ExecStartPre=", "ExecReload="]
            .iter()
            .find_map(|key| line.strip_prefix(key));
        let Some(command) = command.filter(|command| command.contains("/tollgate")) else {
            continue;
        };
        seen += 1;
        if let Err(e) = Cli::try_parse_from(command.split_whitespace()) {
            panic!("{command}: {e}");
        }
    }
    assert!(seen >= 1);
    let start = unit
        .lines()
        .find(|line| line.starts_with("ExecStart="))
        .unwrap_or_default();
    assert!(start.contains(" serve --config "), "{start}");
    for setting in [
        "NoNewPrivileges=yes",
        "ProtectSystem=strict",
        "KillSignal=SIGTERM",
        "StateDirectory=tollgate",
        "ExecReload=",
    ] {
        assert!(unit.contains(setting), "{setting} is missing");
    }
}

#[test]
fn prometheus_scrapes_the_metrics() {
    let text = read("config/prometheus.yml");
    let node = doc::parse(&text).unwrap();
    let Some(doc::Value::List(jobs)) = node.child("scrape_configs").map(|node| &node.value) else {
        panic!("no scrape_configs");
    };
    let path = jobs
        .iter()
        .find_map(|job| job.child("metrics_path")?.as_str());
    assert_eq!(path, Some("/metrics"));
    let Some(doc::Value::List(rules)) = node.child("rule_files").map(|node| &node.value) else {
        panic!("no rule_files");
    };
    assert_eq!(rules[0].as_str(), Some("alerts.yml"));
}

/// The metrics that an expression names, each with its label matchers: label, operator and value.
fn selectors(expr: &str) -> Vec<(&str, Vec<(&str, &str)>)> {
    let starts = expr.match_indices("tollgate_").map(|(at, _)| &expr[at..]);
    let parted = starts.map(|text| {
        let name = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let (name, rest) = text.split_at(name.unwrap_or(text.len()));
        let labels = rest.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        let labels = labels.map_or("", |(labels, _)| labels).split(',');
        let labels = labels.filter_map(|label| Some(label.split_at(label.find(['=', '!'])?)));
        (name, labels.collect())
    });
    parted.collect()
}

#[test]
fn every_kind_of_trouble_has_a_metric_an_alert_and_a_row_in_the_manual() {
    use proto::admin::troubles::{BUDGET, FILES_DIFFER, KINDS};
    let alerts = read("config/alerts.yml");
    let rendered = daemon_base::metrics::Metrics::new().render();
    let manual = read("docs/src/metrics.md");
    for kind in KINDS {
        let series = match *kind {
            FILES_DIFFER => "tollgate_files_digest".to_owned(),
            BUDGET => "tollgate_budget_spent_ratio".to_owned(),
            _ => format!("tollgate_trouble{{kind=\"{}\"}}", kind.name),
        };
        // The gauge of budgets has a series only for a grant that has one.
        let is_exported = rendered.contains(&series)
            || daemon_base::metrics::TABLE
                .iter()
                .any(|row| row.name == series);
        assert!(is_exported, "{series} is not exported");
        let mut rules = alerts.split("- alert: ");
        let rule = rules.find(|rule| rule.lines().next() == Some(kind.alert));
        assert!(
            rule.is_some_and(|rule| rule.contains(&series)),
            "{} does not read {series}",
            kind.alert
        );
        let strict = if kind.fails_strict { "yes" } else { "no" };
        let row = format!(
            "| `{}` | {} | `{}` | {strict} |",
            kind.name, kind.title, kind.alert
        );
        assert!(manual.contains(&row), "metrics.md lacks {row}");
    }
}

#[test]
fn alerts_watch_metrics_that_exist_and_say_what_to_do() {
    use proto::admin::servers::{Health, HealthState};
    let node = doc::parse(&read("config/alerts.yml")).unwrap();
    let list = |node: &doc::Node, key: &str| match node.child(key).map(|found| &found.value) {
        Some(doc::Value::List(list)) => list.clone(),
        _ => panic!("no {key}"),
    };
    let rendered = daemon_base::metrics::Metrics::new().render();
    // Only a server that has been in a state has a series for it.
    let states = ["upstream_status", "upstream_throttled", "upstream_silent"].map(|code| {
        let health = Health {
            state: HealthState::Failing,
            last_error_code: Some(code.into()),
            ..Health::default()
        };
        format!("tollgate_server_health{{state=\"{}\"}}", health.word())
    });
    let mut problems = Vec::new();
    for rule in list(&node, "groups")
        .iter()
        .flat_map(|group| list(group, "rules"))
    {
        let text = |node: &doc::Node, key: &str| node.child(key)?.as_str().map(str::to_owned);
        let name = text(&rule, "alert").unwrap();
        let notes = rule.child("annotations").unwrap();
        for key in ["summary", "description"] {
            if text(notes, key).is_none() {
                problems.push(format!("{name} has no {key}"));
            }
        }
        let expr = text(&rule, "expr").unwrap();
        let selectors = selectors(&expr);
        assert!(!selectors.is_empty(), "{name}: {expr}");
        for (metric, labels) in selectors {
            let row = daemon_base::metrics::TABLE
                .iter()
                .find(|row| row.name == metric || metric.strip_suffix("_bucket") == Some(row.name));
            let Some(row) = row else {
                problems.push(format!("{name}: there is no metric {metric}"));
                continue;
            };
            for (label, value) in labels {
                let series = format!("{metric}{{{label}{value}}}");
                // Series of words that are counted appear with the first count.
                let is_known = value.starts_with('!')
                    || rendered.contains(&series)
                    || states.contains(&series);
                if !row.labels.contains(&label) || !is_known {
                    problems.push(format!("{name}: there is no {series}"));
                }
            }
        }
    }
    none(problems);
}

#[test]
fn every_policy_that_is_shipped_loads() {
    let policies = files("config/policies");
    assert!(policies.len() >= 5, "{policies:?}");
    let mut problems = Vec::new();
    for path in policies {
        if let Err(found) = proto::policy::load(&read(&path)) {
            problems.extend(
                found
                    .iter()
                    .map(|p| format!("{path}:{}: {}", p.at, p.message)),
            );
        }
    }
    none(problems);
}
