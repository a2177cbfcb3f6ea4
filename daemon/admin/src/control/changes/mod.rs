//! What changes for callers and operators between two configurations. `check --against`, the dry
//! run of `apply` and the audit line of a reload all use this comparison.
//!
//! A [`Configuration`] presents each of its parts as a JSON document. `keys` finds every key that
//! differs, without knowing any of them. Each difference may allow more, unless `effects` knows
//! better, so a key that is added to the configuration is reported without a change here. The rules
//! inside policies are compared by [`report::compare`].

mod configuration;
mod deciding;
mod effects;
mod keys;
#[cfg(test)]
mod tests;

pub use configuration::Configuration;

use configuration::Part;
use daemon_base::view::View;
use daemon_config::documents;
use effects::Context;
use proto::{
    admin::control::kind_word,
    doc,
    policy::{dialect, report},
};
use proto_ledger::control::{Change, Control, Kind};
use std::collections::{BTreeMap, BTreeSet};

/// Most changes that an audit line names.
const RECORDED_MAX: usize = 8;
/// More changes than these that are alike are reported as one.
const ALIKE_MAX: usize = 10;
/// The audit trail cuts a longer `detail`.
const TEXT_BYTES: usize = 256;

/// Whether a request can pass after a change that was denied or held before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    AllowsMore,
    MayAllowMore,
    Harmless,
}

/// One change. Its sentence contains no value that can be a secret.
#[derive(Debug, PartialEq, Eq)]
pub struct Difference {
    effect: Effect,
    pub sentence: String,
}

impl Difference {
    fn new(effect: Effect, what: &str) -> Self {
        let sentence = match effect {
            Effect::AllowsMore => format!("allows more: {what}"),
            Effect::MayAllowMore => format!("may allow more: {what}"),
            Effect::Harmless => what.to_owned(),
        };
        Self { effect, sentence }
    }

    /// A change of rules, whose sentence states its effect already.
    fn of_rules(may_allow_more: bool, sentence: String) -> Self {
        let effect = if may_allow_more {
            Effect::MayAllowMore
        } else {
            Effect::Harmless
        };
        Self { effect, sentence }
    }

    fn about(mut self, subject: &str) -> Self {
        self.sentence = format!("{subject}: {}", self.sentence);
        self
    }

    pub fn may_allow_more(&self) -> bool {
        self.effect != Effect::Harmless
    }
}

/// The first sentences, and one that counts the rest.
pub(crate) fn sentences<'d>(
    differences: impl IntoIterator<Item = &'d Difference>,
    count_max: usize,
) -> Vec<String> {
    let mut rest = differences.into_iter();
    let first = rest.by_ref().take(count_max);
    let mut lines = Vec::from_iter(first.map(|difference| difference.sentence.clone()));
    let more = rest.count();
    lines.extend((more > 0).then(|| format!("and {more} more changes")));
    lines
}

/// As many whole sentences as the trail keeps, and the number of the others. If not even the first
/// one fits, it is shortened.
pub(super) fn summary(differences: &[Difference]) -> String {
    let lists = (1..=RECORDED_MAX)
        .rev()
        .map(|count| sentences(differences, count));
    let mut texts = lists.map(|list| list.join("; "));
    texts
        .find(|text| text.len() <= TEXT_BYTES)
        .unwrap_or_else(|| {
            let mut list = sentences(differences, 1);
            let first = std::mem::replace(&mut list[0], "…".to_owned());
            let end = list.join("; ");
            let kept = first.floor_char_boundary(TEXT_BYTES - end.len());
            format!("{}{end}", &first[..kept])
        })
}

/// What the audit line says about the change of a stored grant, access set or server.
pub(crate) fn audit_detail(kind: Kind, old: Option<&[u8]>, new: Option<&[u8]>) -> Option<String> {
    let differences = sorted(of_stored_document(kind, old, new));
    (!differences.is_empty()).then(|| summary(&differences))
}

/// All differences outside policies, with those that may allow more first.
pub fn compare(old: &Configuration, new: &Configuration) -> Vec<Difference> {
    let of_baseline = report::baseline_changes(&old.view.baseline, &new.view.baseline);
    let mut all =
        Vec::from_iter(of_baseline.into_iter().map(|change| {
            Difference::of_rules(change.allows_more, change.sentence).about("baseline")
        }));
    let context = Context::of(&new.view);
    let of_sets = new.servers_of_sets();
    let mut of_parts = Vec::new();
    for (part, name) in BTreeSet::from_iter(old.parts().chain(new.parts())) {
        let [was, is] = [old, new].map(|side| side.document(part, name));
        let is_new_server = part == Part::Server && was.is_none();
        let found = if is_new_server && !of_sets.contains(name) {
            vec![Difference::new(Effect::Harmless, "is new")]
        } else {
            effects::differences(&context, part, was, is)
        };
        let found = found.into_iter();
        let subject = part.subject(name);
        of_parts.extend(found.map(|own| ((part, own.sentence.clone()), own.about(&subject))));
    }
    all.extend(condensed(of_parts, |(part, _)| part.plural()));
    for (file, is) in &new.trusted {
        if old.trusted.get(file).is_some_and(|was| was != is) {
            let changed = Difference::new(Effect::MayAllowMore, "has other keys or authorities");
            all.push(changed.about(&format!("file {file}")));
        }
    }
    let views = [&*old.view, &*new.view];
    for (subject, what) in reordered(views).into_iter().chain(resolved(views)) {
        all.push(Difference::new(Effect::MayAllowMore, &what).about(&subject));
    }
    sorted(all)
}

/// The same, and one difference for each policy of the files that has a new text.
pub fn compare_with_policies(old: &Configuration, new: &Configuration) -> Vec<Difference> {
    let mut all = compare(old, new);
    for (name, text) in new.view.policy_texts.iter() {
        if old.view.policy_texts.get(name) == Some(text) {
            continue;
        }
        let both = old.policies.get(name).zip(new.policies.get(name));
        let changes = both.map(|(was, is)| report::compare(&was.loaded, &is.loaded));
        let widens = changes.iter().flatten().any(report::Change::allows_more);
        let effect = if widens { ", which may allow more" } else { "" };
        let sentence = format!("policy {name}: has a new text{effect}");
        all.push(Difference::of_rules(widens, sentence));
    }
    sorted(all)
}

/// What these changes, at most one for each resource, do to the stored documents.
pub(crate) fn compare_stored(control: &Control, changes: &[Change]) -> Vec<Difference> {
    let mut all = Vec::new();
    for change in changes {
        let stored = control.get(change.kind, &change.name);
        let old = stored.and_then(|stored| stored.body.as_deref());
        let found = match (change.kind, old, change.body.as_deref()) {
            (Kind::Policy, Some(old), Some(new)) => of_stored_policy(old, new),
            (kind, old, new) => of_stored_document(kind, old, new),
        };
        let subject = format!("{} {}", kind_word(change.kind), change.name);
        all.extend(found.into_iter().map(|own| own.about(&subject)));
    }
    sorted(all)
}

/// The differences of a grant, an access set or a server, without its name.
pub(super) fn of_stored_document(
    kind: Kind,
    old: Option<&[u8]>,
    new: Option<&[u8]>,
) -> Vec<Difference> {
    let Some(part) = Part::of(kind) else {
        return Vec::new();
    };
    let [was, is] = [old, new].map(|body| body.map(|body| documents::meaning(kind, body)));
    effects::differences(&Context::Stored, part, was, is)
}

fn of_stored_policy(old: &[u8], new: &[u8]) -> Vec<Difference> {
    let read = |body: &[u8]| dialect::load_stored(&doc::decode_stored(body).ok()?).ok();
    let Some((old, new)) = read(old).zip(read(new)) else {
        let what = "the document before it cannot be read";
        return vec![Difference::new(Effect::MayAllowMore, what)];
    };
    report::compare(&old, &new)
        .iter()
        .map(|change| Difference::of_rules(change.allows_more(), change.to_string()))
        .collect()
}

/// Keeps the first of many differences with the same key, and lets it count the others.
fn condensed<K: Ord>(
    all: Vec<(K, Difference)>,
    noun: impl Fn(&K) -> &'static str,
) -> Vec<Difference> {
    let (keys, differences): (Vec<_>, Vec<_>) = all.into_iter().unzip();
    let mut counts = BTreeMap::<&K, usize>::new();
    for key in &keys {
        *counts.entry(key).or_default() += 1;
    }
    let kept = keys.iter().zip(differences).filter_map(|(key, mut own)| {
        let count = *counts.get(key)?;
        if count > ALIKE_MAX {
            counts.remove(key);
            own.sentence += &format!(", and likewise for {} other {}", count - 1, noun(key));
        }
        Some(own)
    });
    kept.collect()
}

fn sorted(mut all: Vec<Difference>) -> Vec<Difference> {
    all.sort_by_key(|difference| !difference.may_allow_more());
    all
}

/// The first grant, and the first entry of `admin.people`, that matches a person decides.
fn reordered(views: [&View; 2]) -> Vec<(String, String)> {
    let grants = views.map(|view| {
        let living = view.grants_of_people().filter(|grant| !grant.revoked);
        Vec::from_iter(living.map(|grant| &*grant.id))
    });
    let entries = views.map(|view| {
        let with_who = view.admin_people.iter().filter(|own| own.who.is_some());
        Vec::from_iter(with_who.map(|own| &*own.name))
    });
    let mut all = Vec::new();
    for [first, second] in swapped(grants) {
        let what = format!("now comes before the grant {second}");
        all.push((Part::Grant.subject(first), what));
    }
    for [first, _] in swapped(entries) {
        let what = "now comes before another entry".to_owned();
        all.push((Part::Person.subject(first), what));
    }
    all
}

/// The neighbours in the new list that the old list has in the opposite order.
fn swapped([old, new]: [Vec<&str>; 2]) -> Vec<[&str; 2]> {
    let places = BTreeMap::from_iter(old.into_iter().zip(0..));
    let kept = Vec::from_iter(new.into_iter().filter(|name| places.contains_key(name)));
    let pairs = kept.windows(2).map(|pair| [pair[0], pair[1]]);
    pairs
        .filter(|[first, second]| places[first] > places[second])
        .collect()
}

/// A secret, a key or a certificate can change while the document that names its file stays the
/// same. So the values that contain them are compared too.
fn resolved([old, new]: [&View; 2]) -> Vec<(String, String)> {
    let mut all = Vec::new();
    let mut report = |subject: String, what: &str| all.push((subject, what.to_owned()));
    for (name, is) in &new.servers {
        let was = old.servers.get(name).unwrap_or(is);
        if was.transport != is.transport {
            let what = "its address, command or credential changes";
            report(Part::Server.subject(name), what);
        }
        if was.rules.overrides != is.rules.overrides {
            report(Part::Server.subject(name), "an override changes");
        }
    }
    for (name, is) in new.deciders.iter() {
        let was = old.deciders.get(name).unwrap_or(is);
        if (&was.target, &was.words, was.encodes_ids) != (&is.target, &is.words, is.encodes_ids)
            || was.cache < is.cache
        {
            let what = "its address, headers, words or cache change";
            report(format!("decider {name}"), what);
        }
    }
    for (name, is) in new.scanners.iter() {
        let was = old.scanners.get(name).unwrap_or(is);
        if (&was.target, was.api, &was.config_id) != (&is.target, is.api, &is.config_id) {
            let what = "its address, headers, API or configuration change";
            report(format!("scanner {name}"), what);
        }
    }
    for is in &new.auth.issuers {
        if old.auth.issuer(&is.name).is_none_or(|was| was != is) {
            report(
                format!("issuer {}", is.name),
                "is new, or has other settings",
            );
        }
    }
    if old.admin_access != new.admin_access {
        let what = "the token, the authority or its role changes";
        report("admin".to_owned(), what);
    }
    all
}
