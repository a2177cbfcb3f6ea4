//! The values that a server's document declares to be secrets, by giving them as `{ file: … }`,
//! `{ env: … }`, `{ sealed: … }`, `${file:…}` or `${sealed:…}`, and the name that `unmask` takes
//! for each. Nothing about them is guessed.

use super::{Resolver, secrets::Variable};
use crate::{given_secrets, units::Text};
use daemon_base::view::{ServerRules, Transport};
use proto::{doc::Spanned, mask::Credential, policy::Baseline};
use std::collections::BTreeSet;

/// A value that a reference has given.
pub(super) struct Referenced {
    /// Without the reference's `prefix`.
    pub value: String,
    /// Its file, as written.
    pub file: Option<String>,
    /// The variable, header or key that has it. `None`: it is inside a URL or an argument.
    pub setting: Option<String>,
}

impl Referenced {
    /// Whether its file has the name that `import` gives one. That declares nothing, because
    /// `import` has only guessed, and some releases give every setting a file.
    fn is_imported(&self, server: &str) -> bool {
        let folder = format!("secrets/{server}.");
        let Some(name) = self
            .file
            .as_deref()
            .and_then(|file| file.strip_prefix(&folder))
        else {
            return false;
        };
        // A number is added where a name is taken.
        let is_named = |key: &str| match name.strip_prefix(key) {
            Some(rest) => rest.is_empty() || rest.strip_prefix('-').is_some_and(is_number),
            None => false,
        };
        match &self.setting {
            Some(setting) => is_named(&with_only(setting, "_-")),
            None => is_named("url") || is_named("args"),
        }
    }

    /// The value, and the token in it if it begins with a scheme such as `Bearer`.
    fn forms(&self) -> impl Iterator<Item = String> {
        let whole = self.value.trim();
        let setting = self.setting.as_deref().unwrap_or_default();
        let has_scheme = |first| is_scheme(first) || setting.eq_ignore_ascii_case("authorization");
        let token = whole
            .split_once(' ')
            .filter(|(first, _)| has_scheme(*first));
        let token = token.map(|(_, token)| token.trim());
        token.into_iter().chain([whole]).map(str::to_owned)
    }

    fn inner_secrets(&self) -> Vec<String> {
        let setting = self.setting.as_deref().unwrap_or_default();
        given_secrets::inner_secrets(setting, self.value.trim())
    }
}

pub(super) fn is_scheme(word: &str) -> bool {
    let mut schemes = ["bearer", "basic", "token"].iter();
    schemes.any(|scheme| word.eq_ignore_ascii_case(scheme))
}

fn is_number(text: &str) -> bool {
    text.parse::<u32>().is_ok()
}

/// The text with a `-` for each character that is no letter, no digit and none of `others`.
fn with_only(text: &str, others: &str) -> String {
    text.replace(
        |c: char| !c.is_ascii_alphanumeric() && !others.contains(c),
        "-",
    )
}

/// The name of each value: that of its setting if it is the only one there, or else the path of
/// its file. A sealed value has no path, so those are numbered.
fn names(all: &[Referenced]) -> Vec<String> {
    let is_alone = |setting: &String| {
        let inside = all
            .iter()
            .filter(|other| other.setting.as_ref() == Some(setting));
        inside.count() == 1
    };
    let mut sealed = 0;
    let name = |secret: &Referenced| match (&secret.setting, &secret.file) {
        (Some(setting), _) if is_alone(setting) => setting.clone(),
        (_, Some(file)) => with_only(file, "_-./"),
        (_, None) => {
            sealed += 1;
            format!("sealed-{sealed}")
        }
    };
    all.iter().map(name).collect()
}

impl Resolver<'_> {
    /// The value of a variable, a header or a key, whose name the secrets in it get.
    pub(super) fn named_value(
        &mut self,
        name: &str,
        text: &Spanned<Text>,
        own: &[Variable],
    ) -> Option<String> {
        let first = self.referenced.len();
        let value = self.value(text, own);
        for secret in &mut self.referenced[first..] {
            secret.setting = Some(name.to_owned());
        }
        value
    }

    /// Rules that have the secrets of the server which has just been resolved, and nothing else.
    pub(super) fn server_secrets(
        &mut self,
        server: &str,
        transport: &Transport,
        baseline: &Baseline,
    ) -> ServerRules {
        let (imported, declared): (Vec<_>, Vec<_>) = std::mem::take(&mut self.referenced)
            .into_iter()
            .partition(|secret| secret.is_imported(server));
        let exceptions = baseline.unmask.iter().filter(|own| own.server == server);
        let named: Vec<_> = exceptions.filter_map(|own| own.field.as_ref()).collect();
        let is_named = |name: &String| named.iter().any(|own| own.eq_ignore_ascii_case(name));

        let (mut kept, mut inner, mut lifted) = (Vec::new(), Vec::new(), Vec::new());
        let mut declared_names = BTreeSet::new();
        for (name, secret) in names(&declared).into_iter().zip(&declared) {
            if is_named(&name) || secret.setting.as_ref().is_some_and(is_named) {
                lifted.extend(secret.forms().chain(secret.inner_secrets()));
                lifted.extend(given_secrets::random_parts(&secret.value));
                continue;
            }
            kept.extend(secret.forms());
            inner.extend(secret.inner_secrets());
            let is_long = Credential::declared(secret.value.trim()).is_some();
            if is_long && !baseline.unmasks(server, &name) {
                declared_names.insert(name);
            }
        }
        // `import` has found a secret's name or form in the argument or URL that such a file is in.
        let inline = imported
            .into_iter()
            .filter(|secret| secret.setting.is_none());
        let guessed = given_secrets::with_values(
            &given_secrets::of_transport(transport),
            inline.map(|secret| secret.value).collect(),
        );
        // A guess must not overrule the exception either, unless the value is declared once more.
        let lifted = given_secrets::with_values(&[], lifted);
        let is_lifted = |guess: &str| lifted.iter().any(|value| value.contains(guess));
        let (unmasked, guessed): (Vec<_>, Vec<_>) =
            guessed.iter().cloned().partition(|guess| is_lifted(guess));

        let mut certain = given_secrets::certain(transport, |name| baseline.unmasks(server, name));
        certain.retain(|guess| !is_lifted(guess));
        let mut hidden = given_secrets::searched(certain, Credential::new);
        if !declared_names.is_empty() {
            let mut declared = given_secrets::searched(kept.clone(), Credential::declared);
            // Nobody has declared a part, so one that is an ordinary word stays readable.
            let mut parts = given_secrets::searched(inner.clone(), Credential::new);
            parts.retain(|part| !declared.contains(part));
            declared.extend(parts);
            hidden.retain(|guess| !declared.contains(guess));
            hidden.extend(declared);
        }
        // Masks and the log also hide the parts that may be ids.
        let parts = kept
            .iter()
            .flat_map(|value| given_secrets::random_parts(value));
        inner.retain(|part| Credential::new(part).is_some());
        let parts: Vec<_> = parts.chain(inner).collect();
        ServerRules {
            credentials: given_secrets::with_values(&guessed, [kept, parts].concat()),
            hidden_credentials: hidden.into(),
            unmasked_credentials: [&*lifted, &*unmasked].concat().into(),
            declared_secrets: declared_names.into_iter().collect(),
            ..ServerRules::default()
        }
    }
}
