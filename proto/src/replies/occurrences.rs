//! The replies of the Events extension (docs/src/events.md). It calls one event an occurrence, and
//! so does this reader, in which an event is a part of an HTTP stream.

use super::{
    Awaited, Reading,
    lists::array,
    message::Treatment,
    rules::{ReplyRules, ResponseKind},
    screen::{note_finds, unreadable},
};
use crate::{
    mcp::{self, Method, bridge::META_SUBSCRIPTION, events},
    policy::{Policy, Target},
    scan::{Object, Value, repair},
};
use serde_json::json;
use std::borrow::Cow;

const OCCURRENCE: &str = "notifications/events/event";
/// The only member of the `data` of an event whose own data is withheld.
const WITHHELD: &str = "dev.tollgate/withheld";
/// The extension's code for a request that the server cannot serve as it was asked to.
const UNSUPPORTED: i64 = -32026;
const OVERLONG: &str = "The server would keep this webhook for over an hour, which the gateway does \
    not allow, so it asks the server to end it. Poll for the events, or have them pushed";

/// Changes each event of a poll's result or of a notification.
fn edit_each(message: &mut Object<'_>, mut change: impl FnMut(&mut Object<'_>)) {
    if message.text("method").as_deref() == Some(OCCURRENCE) {
        message.edit("params", &mut change);
    }
    message.edit("result", |result| {
        let Some(before) = result.get("events").filter(|all| all.starts_with(b"[")) else {
            return;
        };
        let edited = |event: Value<'_>| Cow::Owned(Object::edited_valid(event.raw(), &mut change));
        let after = array(&Vec::from_iter(Value::new(before).elements().map(edited)));
        if after != before {
            result.set("events", after);
        }
    });
}

/// The events of a poll's result or of a notification.
pub fn events_in(message: &[u8]) -> Vec<Vec<u8>> {
    let mut events = Vec::new();
    if let Some(mut message) = Object::read(message) {
        edit_each(&mut message, |event| events.push(event.to_json()));
    }
    events
}

/// Whether a poll's result or a notification has a cursor. A server without replay sends none, and
/// cannot be asked for the same events again.
pub fn has_cursor(message: &[u8]) -> bool {
    let bodies = ["result", "params"].map(|key| Value::new(message).get(key));
    let mut cursors = bodies.into_iter().filter_map(|body| body?.get("cursor"));
    cursors.any(|cursor| cursor.as_str().is_some())
}

/// The message with these events in the places of those that [`events_in`] has returned.
pub fn with_events(message: &[u8], events: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut events = events.iter();
    let replace = |event: &mut Object<'_>| {
        let new = events.next().and_then(|new| Object::of_valid(new.as_ref()));
        event.retain(|_| false);
        for (key, value) in new.iter().flat_map(Object::members) {
            event.set(key, value);
        }
    };
    Object::edited_valid(message, |message| edit_each(message, replace))
}

/// An event with only what its client needs to go on. `why` ends a sentence.
pub fn withheld_event(event: &[u8], why: &str) -> Vec<u8> {
    Object::edited_valid(event, |event| {
        event.retain(|key| matches!(key, "eventId" | "name" | "timestamp" | "cursor" | "_meta"));
        event.edit("_meta", |meta| meta.retain(|key| key == META_SUBSCRIPTION));
        let sentence = format!("It is withheld: {why}");
        event.set("data", json!({ WITHHELD: sentence }).to_string());
    })
}

/// Masks a message that may have events; `None`: it stays as it is. An event that must not pass
/// loses only its `data`. An error would keep the client's cursor before that event for ever.
pub(super) fn screened(
    message: &[u8],
    policy: &Policy,
    rules: &ReplyRules,
    reading: &mut Reading,
) -> Result<Option<Vec<u8>>, String> {
    let masks = rules.own_masks.as_deref().unwrap_or(&rules.all_masks);
    let masker = policy.masker(masks, &rules.credentials);
    let masked = masker.events(message).map_err(unreadable)?;
    note_finds(&masked, reading);
    let exceeded = (rules.result_max.as_ref()).filter(|max| message.len() > max.bytes);
    if masked.denied_by.is_none() && exceeded.is_none() {
        return Ok(masked.bytes);
    }
    let is_denied = |data: &[u8]| {
        masked.denied_by.is_some() && !masker.value(data).is_ok_and(|own| own.denied_by.is_none())
    };
    let withhold = |event: &mut Object<'_>| {
        let data = event.get("data").unwrap_or_default();
        let why = if is_denied(data) {
            "It contains a value that the policy does not let pass"
        } else if let Some(max) = exceeded.filter(|max| data.len() > max.bytes) {
            let cut = &mut reading.findings().cut;
            cut.get_or_insert((max.rule.clone(), 0)).1 += data.len();
            "It is larger than the policy allows"
        } else {
            return;
        };
        reading.findings().is_withheld = true;
        event.set("data", json!({ WITHHELD: why }).to_string());
    };
    let Some(reduced) = Object::changed(message, |message| edit_each(message, withhold)) else {
        return Ok(masked.bytes);
    };
    let masked = masker.events(&reduced).map_err(unreadable)?;
    Ok(masked.bytes.or(Some(reduced)))
}

/// The last step for a message that would be treated like this so far.
pub(super) fn for_client(
    bytes: &[u8],
    treatment: Treatment,
    rules: &ReplyRules,
    awaited: &Awaited<'_>,
    reading: &mut Reading,
) -> Treatment {
    let (message, terms) = match (&treatment, &rules.events) {
        (Treatment::Pass, Some(terms)) => (bytes, terms),
        (Treatment::Replace(changed), Some(terms)) => (&changed[..], terms),
        (Treatment::Withhold, _) | (_, None) => return treatment,
    };
    let decoded = repair::encoding(message);
    let message = decoded.as_deref().unwrap_or(message);
    let Some(read) = Object::read(message) else {
        // A client may find an event in what the gateway cannot read.
        reading.has_occurrence |= rules.response.delivers_events();
        return treatment;
    };
    if rules.response == ResponseKind::Webhook
        && read.get("result").is_some()
        && !events::ends_in_time(&read.child("result"), terms.sent_ms)
    {
        reading.findings().has_overlong_webhook = true;
        return Treatment::Replace(mcp::error(awaited.id, UNSUPPORTED, OVERLONG, None));
    }
    if !rules.response.delivers_events() {
        return treatment;
    }
    let edited = Object::changed(message, |message| {
        edit_each(message, |event| {
            reading.has_occurrence = true;
            if let Some(own) = event.text("name").filter(|_| !terms.prefix.is_empty()) {
                event.set_text("name", &events::shown_name(&terms.prefix, &own));
            }
        });
        // The server may know the request by an id of the gateway.
        let restore = |meta: &mut Object<'_>| {
            let named = meta.get(META_SUBSCRIPTION);
            if let Some(id) = awaited
                .id
                .filter(|id| named.is_some_and(|named| named != *id))
            {
                meta.set(META_SUBSCRIPTION, id);
            }
        };
        for key in ["params", "result"] {
            message.edit(key, |part| part.edit("_meta", restore));
        }
    });
    edited.map_or(treatment, Treatment::Replace)
}

/// An entry of `events/list` without the modes of delivery that would be denied, so that a client
/// chooses another. `None`: it has no other.
pub(super) fn with_allowed_modes<'e>(
    entry: Cow<'e, [u8]>,
    event: Target<'_>,
    rules: &ReplyRules,
    policy: &Policy,
) -> Option<Cow<'e, [u8]>> {
    let passes = |method: Method<'_>| policy.check_method(method.name()).is_ok();
    let is_allowed = |mode: &Value<'_>| match mode.as_str().as_deref() {
        Some("poll") => passes(Method::EventsPoll),
        Some("push") => passes(Method::EventsStream),
        Some("webhook") => {
            passes(Method::EventsSubscribe)
                && rules.events.as_ref().is_some_and(|own| own.has_webhooks)
                && (policy.shadows_guards() || policy.escaped_by_webhook(event).is_none())
        }
        _ => true,
    };
    let offered = Value::new(&entry).get("delivery");
    let modes = offered.iter().flat_map(|offered| offered.elements());
    let (allowed, denied): (Vec<_>, Vec<_>) = modes.partition(is_allowed);
    if denied.is_empty() {
        return Some(entry);
    }
    let allowed = Vec::from_iter(allowed.iter().map(|mode| Cow::Borrowed(mode.raw())));
    let narrow = |entry: &mut Object<'_>| entry.set("delivery", array(&allowed));
    (!allowed.is_empty()).then(|| Object::edited_valid(&entry, narrow).into())
}
