//! A server that tells callers apart is called through a copy of its own for each request. Every connection is made from that
//! copy, so a call can carry no other credential than its caller's.

use super::{access::Caller, context::RequestContext};
use crate::auth::credentials::{grant_holder, person_holder};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use daemon_base::{
    hash::sha256,
    view::{Account, CallerHeader, Hidden, HttpTarget, Person, Server, ServerAuth},
};
use http::HeaderName;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use proto::{
    http1::{Field, Fields},
    oauth::ACCESS_PREFIX,
};
use serde_json::Value;
use std::{borrow::Cow, collections::BTreeSet, rc::Rc};

/// What is escaped in a claim, beside all that is not ASCII. A comma separates the elements of a list.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%').add(b',');

/// Gives the request's caller its copy of the server, if the server needs one.
#[inline]
pub fn bind(context: &mut RequestContext) {
    if let Some((server, _)) = &context.caller.upstream
        && server.auth().is_some()
    {
        bind_copy(context);
    }
}

#[cold]
fn bind_copy(context: &mut RequestContext) {
    if let Some(caller) = with_copy(&context.caller, &context.headers) {
        context.caller = Rc::new(caller);
    }
}

/// The caller with its own copy of the server, if the server needs one.
pub fn with_copy(caller: &Caller, headers: &Fields) -> Option<Caller> {
    let (server, profile) = caller.upstream.as_ref()?;
    let target = HttpTarget {
        account: Some(account(caller, headers, server)?.into()),
        ..server.http()?.clone()
    };
    Some(Caller {
        upstream: Some((server.with_target(target), profile.clone())),
        ..caller.clone()
    })
}

/// [`Server::scope`] of the copy that this request would get.
pub fn scope<'s>(context: &RequestContext, server: &'s Server) -> Cow<'s, str> {
    match account(&context.caller, &context.headers, server) {
        Some(account) => account.scope.into(),
        None => Cow::Borrowed(&server.name),
    }
}

/// Whether the gateway may ask this server again of its own accord, with this request's account.
pub fn take_retry(context: &RequestContext, server: &Server) -> bool {
    let account = account(&context.caller, &context.headers, server);
    let scope = account.as_ref().map_or("", |account| &account.scope);
    server
        .http()
        .is_none_or(|target| target.observed.refusals.take_retry(scope))
}

/// The headers of a request that any of its caller's servers is sent.
pub fn forwarded(context: &RequestContext) -> impl Iterator<Item = Field<'_>> {
    context.headers.iter().filter(|field| {
        let servers = context.caller.grant.servers.values();
        let mut auths = servers.filter_map(|binding| binding.server.auth());
        auths.any(|auth| auth.forward.iter().any(|name| name == field.name()))
    })
}

fn account(caller: &Caller, client: &Fields, server: &Server) -> Option<Account> {
    let auth = server
        .auth()
        .filter(|auth| auth.differs_by_caller() || auth.is_of_user())?;
    let person = caller.person.as_deref();
    let mut account = Account::default();
    let mut headers = from_client(auth, client);
    for header in &auth.claims {
        match claim(person, header) {
            Ok(value) => headers.push((header.name.clone(), value)),
            Err(why) => account.fault = Some(why),
        }
    }
    if auth.exchanges() {
        // The provider would not know a token of the gateway, and must not be given one.
        let has_own_token = person.is_some_and(|person| person.token.starts_with(ACCESS_PREFIX));
        account.subject = person
            .filter(|_| !has_own_token)
            .map(|person| Hidden(person.token.to_string()));
        // The token from an assertion belongs to its person, as a connected account does.
        if let Some(person) = person.filter(|_| !auth.asserts()) {
            let claims = person.claims();
            let scopes = BTreeSet::from_iter(claims.scopes());
            account.token_scopes = scopes.into_iter().flat_map(|scope| [" ", scope]).collect();
            // Each sign-in has its own token of the provider, which may be refused or ended alone.
            let sign_in = person.sign_in.id.iter().filter(|_| has_own_token);
            account
                .token_scopes
                .extend(sign_in.flat_map(|id| ["\t", id]));
        }
        if person.is_none() {
            account.fault = Some(NEEDS_PERSON.into());
        }
    }
    if auth.is_personal() || auth.exchanges() {
        let holder = person.map_or_else(
            || grant_holder(&caller.grant.id),
            |person| person_holder(&person.key),
        );
        account.holder = Some(holder.into());
        account.identity = person.map(|person| person.identity.clone());
    }
    let mut identity = account.holder.as_deref().unwrap_or_default().to_owned();
    identity += &account.token_scopes;
    for (name, value) in &headers {
        identity.extend(["\n", name.as_str(), ":", value]);
    }
    let hash = URL_SAFE_NO_PAD.encode(&sha256(identity.as_bytes())[..18]);
    account.scope = format!("{} {hash}", server.name);
    account.headers = headers;
    Some(account)
}

const NEEDS_PERSON: &str = "This server is called in a person's name, and a grant's token names nobody: sign in at the \
                            gateway's identity provider";

fn from_client(auth: &ServerAuth, client: &Fields) -> Vec<(HeaderName, String)> {
    let joined = |name: &HeaderName| {
        let lines = client.iter().filter(|field| name == field.name());
        let values: Vec<_> = lines.map(Field::value).collect();
        (!values.is_empty()).then(|| (name.clone(), values.join(", ")))
    };
    auth.forward.iter().filter_map(joined).collect()
}

/// A call without the claim is refused: a server could take the missing header for the gateway itself.
fn claim(person: Option<&Person>, header: &CallerHeader) -> Result<String, String> {
    let claims = person.ok_or(NEEDS_PERSON)?.claims();
    let one = |value: &Value| match value {
        Value::String(text) => {
            let escaped = utf8_percent_encode(text, ESCAPED).to_string();
            // A server drops the spaces around a value, and would take two people for one.
            Some(match text.trim() == text {
                true => escaped,
                false => escaped.replace(' ', "%20"),
            })
        }
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    };
    let value = claims
        .get(&header.source)
        .and_then(|value| match value.as_array() {
            Some(list) => Some(list.iter().map(one).collect::<Option<Vec<_>>>()?.join(", ")),
            None => one(value),
        });
    let missing = || {
        format!(
            "This server needs the claim `{}`, which the token lacks",
            header.source
        )
    };
    Ok(format!("{}{}", header.prefix, value.ok_or_else(missing)?))
}
