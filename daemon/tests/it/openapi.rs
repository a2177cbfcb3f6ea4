//! The OpenAPI document of the admin API.

use crate::roles::Office;
use daemon_tests_support::tollgate;
use proto::admin::{METRICS, OPENAPI, ROUTES, people::AdminRole};
use serde_json::Value;
use std::collections::BTreeSet;

fn references<'a>(value: &'a Value, found: &mut Vec<&'a str>) {
    match value {
        Value::Object(members) => {
            found.extend(members.get("$ref").and_then(Value::as_str));
            members.values().for_each(|inner| references(inner, found));
        }
        Value::Array(items) => items.iter().for_each(|inner| references(inner, found)),
        _ => {}
    }
}

#[test]
fn the_document_has_every_route_with_its_role_and_every_reference_resolves() {
    let document = Office::start("").get(AdminRole::Viewer, OPENAPI);
    let printed = tollgate(&["schema", "--openapi"]).stdout;
    assert_eq!(serde_json::from_slice::<Value>(&printed).unwrap(), document);
    assert_eq!(document["openapi"], "3.1.0");

    let mut ids = BTreeSet::new();
    for route in ROUTES {
        let method = route.form.method().as_str().to_lowercase();
        let operation = &document["paths"][route.path][method];
        assert_eq!(operation["x-role"], route.role.as_str(), "{}", route.path);
        let reply = &operation["responses"]["200"]["content"]["application/json"];
        assert!(reply["schema"].is_object(), "{}", route.path);
        assert!(ids.insert(operation["operationId"].as_str().unwrap()));
    }
    let paths = document["paths"].as_object().unwrap();
    assert!(paths.contains_key(METRICS) && paths.contains_key(OPENAPI));
    assert_eq!(paths.len(), ROUTES.len() + 2);

    let mut found = Vec::new();
    references(&document, &mut found);
    assert!(found.len() > ROUTES.len());
    for reference in found {
        let target = document.pointer(reference.strip_prefix('#').unwrap());
        assert!(target.is_some_and(Value::is_object), "{reference}");
    }
    let parameters = paths["/v1/control/delete"]["post"]["parameters"].as_array();
    let parameters = parameters.unwrap().iter();
    let required = parameters.filter(|parameter| parameter["required"] == true);
    let required: BTreeSet<_> = required.filter_map(|one| one["name"].as_str()).collect();
    assert_eq!(required, BTreeSet::from(["kind", "name"]));
}
