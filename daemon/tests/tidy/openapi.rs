//! The OpenAPI 3.1 document of the admin API, made from the table of routes and their types.

use proto::admin::{Failure, Form, METRICS, OPENAPI, ROUTES, Route};
use schemars::{SchemaGenerator, generate::SchemaSettings};
use serde_json::{Map, Value, json};

const ABOUT: &str = "Callers of the Unix socket are admin. Over TCP they send a token or show a client certificate. \
    `x-role` is the least role that an operation needs: viewer, approver, operator or admin. Releases add fields and never \
    remove one.";

pub fn openapi() -> Value {
    let mut settings = SchemaSettings::draft2020_12();
    settings.definitions_path = "/components/schemas".into();
    let mut generator = settings.into_generator();
    let failure = json!({
        "description": "The request failed; after 504 a change may have been made.",
        "content": { "application/json": { "schema": generator.subschema_for::<Failure>() } },
    });
    let mut paths = Map::new();
    for route in ROUTES {
        let method = route.form.method().as_str().to_ascii_lowercase();
        let operation = operation(route, &mut generator);
        paths.insert(route.path.to_owned(), json!({ method: operation }));
    }
    for (path, about, media, kind) in [
        (
            OPENAPI,
            "Shows this document.",
            "application/json",
            "object",
        ),
        (
            METRICS,
            "Shows the metrics for Prometheus.",
            "text/plain",
            "string",
        ),
    ] {
        let operation = described(path, about, "viewer", media, json!({ "type": kind }));
        paths.insert(path.to_owned(), json!({ "get": operation }));
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Tollgate admin API",
            "version": env!("CARGO_PKG_VERSION"),
            "description": ABOUT,
        },
        "security": [{ "token": [] }, { "certificate": [] }],
        "paths": paths,
        "components": {
            "schemas": generator.take_definitions(true),
            "responses": { "Failure": failure },
            "securitySchemes": {
                "token": { "type": "http", "scheme": "bearer" },
                "certificate": { "type": "mutualTLS" },
            },
        },
    })
}

fn operation(route: &Route, generator: &mut SchemaGenerator) -> Value {
    let request = (route.request)(generator).to_value();
    let reply = (route.reply)(generator).to_value();
    let role = route.role.as_str();
    let mut operation = described(route.path, route.about, role, "application/json", reply);
    if route.form == Form::Post {
        operation["requestBody"] = json!({
            "required": request.get("required").is_some(),
            "content": { "application/json": { "schema": request } },
        });
        return operation;
    }
    operation["parameters"] = parameters(&request);
    if route.form == Form::Document {
        operation["requestBody"] = json!({
            "description": "The document, where the operation takes one.",
            "content": { "text/plain": { "schema": { "type": "string" } } },
        });
    }
    operation
}

fn described(path: &str, about: &str, role: &str, media: &str, reply: Value) -> Value {
    let id = path.trim_start_matches("/v1").trim_start_matches('/');
    json!({
        "operationId": id.replace(['/', '-', '.'], "_"),
        "summary": about,
        "description": format!("Needs the role {role}."),
        "x-role": role,
        "responses": {
            "200": { "description": "The reply.", "content": { media: { "schema": reply } } },
            "default": { "$ref": "#/components/responses/Failure" },
        },
    })
}

/// The fields of a request as those of a query.
fn parameters(request: &Value) -> Value {
    let required = request["required"].as_array();
    let fields = request["properties"].as_object().into_iter().flatten();
    let parameters = fields.map(|(name, schema)| {
        let is_required = required.is_some_and(|names| names.iter().any(|known| known == name));
        let mut parameter =
            json!({ "name": name, "in": "query", "required": is_required, "schema": schema });
        if let Some(description) = schema.get("description") {
            parameter["description"] = description.clone();
        }
        parameter
    });
    parameters.collect()
}
