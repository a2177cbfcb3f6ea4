//! Replies of the gateways of earlier releases, brought into today's form: during an upgrade the command is often newer
//! than the gateway that runs. A field that a gateway sent is never replaced, except for the words in [`WORDS`].

use proto::{
    admin::{
        AdminCall as _, GetLimits, GetStatus,
        control::{Amend, Apply, Delete, Put, Revoke, Rotate},
        members::GetCluster,
    },
    limit::Scale,
};
use serde_json::{Value, json};

/// A field, its value in the release e0417b9, and its value since.
const WORDS: [(&str, &str, &str); 3] = [
    ("origin", "log", "cluster"),
    ("state", "in force", "active"),
    ("state", "not in force", "not active"),
];

const NO_LEADER: &str = "no leader replies";

/// Adds to the reply of a route what follows from the fields that it has.
pub(super) fn complete(path: &str, reply: &mut Value) {
    match path {
        GetStatus::PATH => reply.get_mut("node").into_iter().for_each(node),
        GetCluster::PATH => {
            let problem = match &reply["led"] {
                Value::Null => json!(NO_LEADER),
                led => led["clock_problem"].clone(),
            };
            add(reply, "problem", problem);
            add(reply, "known", json!([]));
        }
        GetLimits::PATH => {
            let problem = (reply["ledger"] == false).then_some(NO_LEADER);
            add(reply, "problem", json!(problem));
            let holders = items(reply, "counters").flat_map(|counter| items(counter, "holders"));
            holders.for_each(holder);
        }
        Apply::PATH => {
            // Up to the release e75d3df, only these words give the effect of a change.
            let remarks = items(reply, "remarks").filter_map(|remark| Value::as_str(remark));
            let marked = remarks.filter(|remark| remark.contains(": may allow more: "));
            let marked = Value::from_iter(marked);
            add(reply, "allowing_more", marked);
        }
        Put::PATH | Delete::PATH | Rotate::PATH | Amend::PATH | Revoke::PATH => {
            for (missing, same) in [("active", "in_force"), ("in_force", "active")] {
                let value = reply[same].clone();
                add(reply, missing, value);
            }
        }
        _ => {}
    }
    for list in ["resources", "servers", "policies", "grants"] {
        for item in items(reply, list) {
            for (field, earlier, word) in WORDS {
                if item[field] == earlier {
                    item[field] = word.into();
                }
            }
        }
    }
}

fn node(node: &mut Value) {
    let problem = (node["has_leader"] == false).then_some(NO_LEADER);
    add(node, "problem", json!(problem));
    // Clocks that jumped are the only problem that a leader reports.
    let problem = node["problem"].as_str();
    let has_leader = node["leads"] == true || problem.is_none_or(|p| p.contains("accept-clock"));
    add(node, "has_leader", has_leader.into());
}

fn holder(holder: &mut Value) {
    let units = |scale: Scale, field| scale.units(holder[field].as_str()?).ok();
    let leased = [Scale::Integer, Scale::Micro]
        .into_iter()
        .find_map(|scale| {
            let left = units(scale, "granted")?.saturating_sub(units(scale, "returned")?);
            Some(Value::from(scale.show(left)))
        });
    // A total that is too large to be read is shown whole.
    let leased = leased.unwrap_or_else(|| holder["granted"].clone());
    add(holder, "leased", leased);
    add(holder, "spent", "0".into());
    let granted = holder["leased"].clone();
    add(holder, "granted", granted);
    add(holder, "returned", "0".into());
}

/// Whether a reply lists grants without their labels and ends, which would then be shown as "never".
pub(super) fn lacks_grant_details(reply: &Value) -> bool {
    let mut resources = reply["resources"].as_array().into_iter().flatten();
    resources.any(|resource| resource["kind"] == "grant" && resource.get("expires").is_none())
}

/// Takes labels and ends from the reply of `/v1/grants`. Call it before [`complete`], which changes the origins.
pub(super) fn add_grant_details(reply: &mut Value, grants: &Value) {
    let key = |item: &Value, name: &str| (item[name].to_string(), item["origin"].to_string());
    let grants = grants["grants"].as_array().into_iter().flatten();
    let grants: std::collections::HashMap<_, _> =
        grants.map(|grant| (key(grant, "id"), grant)).collect();
    for resource in items(reply, "resources") {
        if let Some(grant) = grants.get(&key(resource, "name")) {
            add(resource, "label", grant["label"].clone());
            add(resource, "expires", grant["expires"].clone());
        }
    }
}

fn add(object: &mut Value, field: &str, value: Value) {
    if let Some(object) = object.as_object_mut() {
        object.entry(field).or_insert(value);
    }
}

fn items<'a>(object: &'a mut Value, list: &str) -> std::slice::IterMut<'a, Value> {
    let items = object.get_mut(list).and_then(Value::as_array_mut);
    items.map(|items| items.iter_mut()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_node_leases_is_what_it_was_granted_less_what_it_returned() {
        for (granted, returned, leased) in [("20", "8", "12"), ("8.5", "0.25", "8.25")] {
            let mut found = json!({ "granted": granted, "returned": returned });
            holder(&mut found);
            let whole =
                json!({ "granted": granted, "returned": returned, "leased": leased, "spent": "0" });
            assert_eq!(found, whole);
        }
    }

    #[test]
    fn a_missing_leader_is_a_problem_in_every_reply_that_shows_it() {
        for (path, mut reply, at) in [
            (
                GetStatus::PATH,
                json!({ "node": { "has_leader": false } }),
                "/node/problem",
            ),
            (GetCluster::PATH, json!({ "led": null }), "/problem"),
            (GetLimits::PATH, json!({ "ledger": false }), "/problem"),
        ] {
            complete(path, &mut reply);
            assert_eq!(reply.pointer(at), Some(&json!(NO_LEADER)), "{path}");
        }
        let mut status =
            json!({ "node": { "leads": false, "problem": "2 of 3 voters are not reachable" } });
        complete(GetStatus::PATH, &mut status);
        assert_eq!(status["node"]["has_leader"], false);
    }

    #[test]
    fn a_reply_of_another_shape_is_left_as_it_is() {
        for route in proto::admin::ROUTES {
            for odd in [json!(null), json!([1]), json!("text")] {
                let mut reply = odd.clone();
                complete(route.path, &mut reply);
                assert_eq!(reply, odd);
            }
        }
    }
}
