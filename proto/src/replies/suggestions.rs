//! Leaves out the values that a server suggests for a template, if they name a denied resource.

use crate::{
    policy::Policy,
    scan::{Object, Value, splice::spelled_like},
};

/// The longest `params` of a request for which suggestions are judged, and the longest URI.
pub(super) const BYTES_MAX: usize = 8 << 10;
/// MCP allows a server no more values.
const VALUES_MAX: usize = 100;
/// Most variables of a template.
const VARIABLES_MAX: usize = 32;

/// Returns a result's `completion` as the client gets it, or `None` if it stays as it is. Without
/// the request's `params` no value can be judged, so none passes.
pub(super) fn filtered(
    completion: Value<'_>,
    params: Option<&[u8]>,
    resources: &Policy,
) -> Option<Vec<u8>> {
    let uri = |value: &Value<'_>| expanded(Value::new(params?), &value.as_str()?);
    let values = || spelled_like(completion, "values").flat_map(|values| values.elements());
    let allowed = (values().take(VALUES_MAX))
        .filter(|value| uri(value).is_some_and(|uri| resources.template_closure(&uri).is_none()));
    let allowed = Vec::from_iter(allowed.map(|value| value.raw()));
    (allowed.len() < values().count()).then(|| {
        let mut shown = Object::of_valid(completion.raw()).unwrap_or_default();
        // `total` would count what is left out.
        shown.retain(|key| key == "hasMore");
        shown.set("values", [b"[", &allowed.join(&b',')[..], b"]"].concat());
        shown.to_json()
    })
}

/// The request's template (RFC 6570) with its settled arguments and the suggested value. Nothing is
/// escaped, since rules read decoded URIs. `None`: it is not clear what the value names.
fn expanded(params: Value<'_>, suggested: &str) -> Option<String> {
    let template = text_at(params, &["ref", "uri"])??;
    let completed = text_at(params, &["argument", "name"])??;
    let mut parts = template.split('{');
    let mut uri = parts.next()?.to_owned();
    let mut names = Vec::new();
    for part in parts {
        let (expression, literal) = part.split_once('}')?;
        let variables = expression.trim_start_matches(['+', '#', '.', '/', ';', '?', '&']);
        let operator = expression.strip_suffix(variables)?;
        let mut before = operator.trim_start_matches('+');
        for variable in variables.split(',') {
            let name = variable.split([':', '*']).next()?;
            names.push(name);
            let value = if name == completed {
                Some(suggested.to_owned())
            } else {
                text_at(params, &["context", "arguments", name])?
            };
            if names.len() > VARIABLES_MAX {
                return None;
            }
            let value = match value {
                Some(value) => value.replace('{', "%7B"),
                // A resource is named even without its optional parameters.
                None if matches!(operator, "?" | "&" | ";" | "#") => continue,
                None => "{}".to_owned(),
            };
            uri.push_str(before);
            if matches!(operator, "?" | "&" | ";") {
                uri.extend([name, "="]);
            }
            uri.push_str(&value);
            before = match operator {
                "" | "+" | "#" => ",",
                "?" => "&",
                other => other,
            };
        }
        uri.push_str(literal);
    }
    (names.contains(&&*completed) && uri.len() <= BYTES_MAX).then_some(uri)
}

/// The text at a path, if there is one. The outer `None`: a server could read another value there.
fn text_at(object: Value<'_>, path: &[&str]) -> Option<Option<String>> {
    let Some((key, rest)) = path.split_first() else {
        return Some(Some(object.as_str()?.into_owned()));
    };
    let member = super::lists::only_member(object, key).ok()?;
    member.map_or(Some(None), |member| text_at(member, rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_value_names_the_uri_that_its_template_gives_with_it() {
        let long = format!("a://{}", "{x}".repeat(VARIABLES_MAX + 1));
        for (template, expected) in [
            ("a://{set}/{x}.md", Some("a://s/v.md")),
            ("a://{open}/{+x}", Some("a://{}/v")),
            ("a://h{/set,x*}{.open}", Some("a://h/s/v.{}")),
            ("a://h/{x}{?open}{#open}", Some("a://h/v")),
            ("a://h{?open,x,set}", Some("a://h?x=v&set=s")),
            ("a://{brace}/{x}", Some("a://%7B/v")),
            ("a://{SET}/{x}", None),
            ("a://{open}", None),
            ("a://{x", None),
            (&long, None),
        ] {
            let params = json!({
                "ref": { "uri": template },
                "argument": { "name": "x" },
                "context": { "arguments": { "set": "s", "brace": "{", "x": "old" } },
            });
            let uri = expanded(Value::new(params.to_string().as_bytes()), "v");
            assert_eq!(uri.as_deref(), expected, "{template}");
        }
    }
}
