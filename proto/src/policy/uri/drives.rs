//! `file:` URIs under a policy whose patterns name a drive. Windows has further ways to spell such a
//! path, which would get past the pattern's rules.

use super::Parts;
use crate::names::Names;

const OTHER_SPELLING: &str = "may be another spelling of a Windows path in the policy; begin it as the policy does, with `file:///` and the drive, and use neither short names nor streams";

/// The patterns that begin with a drive, without it.
#[derive(Debug)]
pub(super) struct DrivePatterns(Names<()>);

impl DrivePatterns {
    /// `None`: none of these reduced patterns begins with a drive.
    pub(super) fn new<'p>(patterns: impl Iterator<Item = &'p str>) -> Option<Self> {
        let paths = Vec::from_iter(patterns.filter_map(below_drive));
        let names = Names::new(paths.iter().map(|path| (*path, ())));
        (!paths.is_empty()).then_some(Self(names))
    }

    /// `uri` is decoded, and `reduced` is its reduced form.
    pub(super) fn check(&self, uri: &str, reduced: &str) -> Result<(), &'static str> {
        let Parts {
            scheme, authority, ..
        } = Parts::of(uri);
        if !scheme.eq_ignore_ascii_case("file") {
            return Ok(());
        }
        // A host makes it a share or a drive, and `?` begins a device path.
        let has_host = authority.is_some_and(|host| !host.is_empty());
        let is_elsewhere =
            has_host || uri.contains("//?") || uri[scheme.len()..].starts_with(":////");
        let on_drive = below_drive(reduced);
        let path = on_drive.unwrap_or(Parts::of(reduced).path);
        let is_alias = |name: &str| {
            let mut behind_tildes = name.split('~').skip(1);
            name.contains([':', '|'])
                || behind_tildes.any(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
        };
        // A path without a drive is on the server's current one.
        let lacks_drive = on_drive.is_none()
            && (self.0.matching(path).next().is_some()
                || self.0.exact(path.trim_end_matches('/')).is_some());
        if is_elsewhere || lacks_drive || path.split('/').any(is_alias) {
            return Err(OTHER_SPELLING);
        }
        Ok(())
    }
}

/// The rest of a reduced URI or pattern, from the slash behind its drive.
fn below_drive(reduced: &str) -> Option<&str> {
    let path = reduced.strip_prefix("file:///")?;
    let rest = path.strip_prefix(|c: char| c.is_ascii_alphabetic())?;
    rest.strip_prefix(':').filter(|rest| rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use crate::policy::uri::UriPatterns;

    const OTHER_SPELLINGS: [&str; 14] = [
        "file://C:/secrets/key",
        "file:///C|/secrets/key",
        "file:///C:secrets/key",
        "file:///secrets/key",
        "file:///C:/SECRET~1/key",
        "file:///C:/secrets::$INDEX_ALLOCATION/key",
        "file:///D:/pay.xlsx::$DATA",
        "file:///pay.xlsx/",
        "file://localhost/C$/secrets/key",
        "file://127.0.0.1/C$/secrets/key",
        "file://laptop/secrets-share/key",
        "file:////laptop/C$/secrets/key",
        "file:////?/C:/secrets/key",
        "file://?/C:/secrets/key",
    ];

    #[test]
    fn no_other_spelling_gets_past_a_pattern_with_a_drive() {
        let patterns = [
            "file:///C:/secrets/*",
            "file:///D:/pay.xlsx",
            "file:///srv/*",
        ];
        let patterns = UriPatterns::new(patterns.into_iter());
        for uri in OTHER_SPELLINGS {
            assert!(patterns.read(uri).is_err(), "{uri}");
        }
        for uri in [
            "file:///C:/secrets/key",
            "file:///C:/notes/~draft.txt",
            "file:///E:/a",
            "file:///srv/a",
            "file:///home/a",
            "https://example.com/a:b~1",
        ] {
            assert!(patterns.read(uri).is_ok(), "{uri}");
        }
    }

    #[test]
    fn a_policy_without_a_drive_takes_such_names_as_they_are() {
        let patterns = UriPatterns::new(["file:///srv/*"].into_iter());
        assert!(patterns.read("file:///srv/12:30~1.log").is_ok());
    }
}
