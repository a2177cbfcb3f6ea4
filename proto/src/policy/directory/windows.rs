//! Paths as Windows reads them, for a `within` whose directory is on a drive or a share. The system
//! that the gateway runs on plays no part, because the server may run on another one.
//!
//! [`resolve`] accepts only the spellings that have one reading, and [`is_within`] compares two of
//! its results. Both follow Microsoft's "File path formats on Windows systems" and "Naming Files,
//! Paths, and Namespaces".

use super::{ABOVE_START, folded, is_trimmed};

const NOT_ABSOLUTE: &str = "is not an absolute Windows path; begin it as the policy's directory begins, with `C:\\` or `\\\\server\\share`";
const DEVICE_PATH: &str = "is a device path; send it without `\\\\?\\` or `\\\\.\\`";
const RESERVED_CHARACTER: &str = "may name a stream, a variable or several files; send it without `<>\"|?*%`, control characters and any `:` but the drive's";
const TRIMMED_NAME: &str =
    "has a name that ends with a dot, a space or a quote, which Windows or the server may drop";
const DEVICE_NAME: &str =
    "has a name that Windows reserves for a device, such as `NUL` or `COM1.txt`";
const VARIABLE: &str = "may lead elsewhere if the server expands variables; send it without `$`";
const OTHER_VOLUME: &str = "may reach the policy's directory through another share or drive; begin it as that directory begins";
const SHORT_NAME: &str = "may differ from the policy's directory only by a short name with `~`; spell the directory as the policy does";
const OTHER_CASE: &str = "differs from the policy's directory only in case, which may matter on a share and outside ASCII";

/// What an absolute path begins with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Volume {
    /// The first name is the drive, such as `C:`.
    Drive,
    /// The first two names are the server and its share.
    Share,
}

impl Volume {
    /// Servers that take `//server/share` for a POSIX path drop a slash, so a share needs `\\`.
    pub(super) fn of(path: &str) -> Option<Self> {
        match path.as_bytes() {
            [drive, b':', b'\\' | b'/', ..] if drive.is_ascii_alphabetic() => Some(Self::Drive),
            [b'\\', b'\\', ..] => Some(Self::Share),
            _ => None,
        }
    }

    fn name_count(self) -> usize {
        match self {
            Self::Drive => 1,
            Self::Share => 2,
        }
    }
}

/// The volume of a path and its names, without `.` and `..`. An error is the end of a sentence that
/// says why the path has no single reading.
pub(super) fn resolve(path: &str) -> Result<(Volume, Vec<&str>), &'static str> {
    let volume = Volume::of(path).ok_or(NOT_ABSOLUTE)?;
    let mut rest = path.strip_prefix(r"\\").unwrap_or(path).split(['\\', '/']);
    let mut names: Vec<_> = rest.by_ref().take(volume.name_count()).collect();
    match (volume, &names[..]) {
        (Volume::Drive, _) => {}
        (Volume::Share, ["?" | ".", ..]) => return Err(DEVICE_PATH),
        (Volume::Share, [_] | ["", _] | [_, ""]) => return Err(NOT_ABSOLUTE),
        (Volume::Share, _) => names.iter().copied().try_for_each(check_name)?,
    }
    for name in rest {
        match name {
            "" | "." => {}
            ".." if names.len() == volume.name_count() => return Err(ABOVE_START),
            ".." => drop(names.pop()),
            // Where a variable is empty, `..` leaves another directory.
            _ if name.contains('$') && path.contains("..") => return Err(VARIABLE),
            _ => {
                check_name(name)?;
                names.push(name);
            }
        }
    }
    Ok((volume, names))
}

fn check_name(name: &str) -> Result<(), &'static str> {
    if name.contains(|c: char| "<>:\"|?*%".contains(c) || c.is_control()) {
        Err(RESERVED_CHARACTER)
    } else if name.ends_with(|c| c == '.' || is_trimmed(c)) {
        Err(TRIMMED_NAME)
    } else if is_device(name) {
        Err(DEVICE_NAME)
    } else {
        Ok(())
    }
}

/// An extension does not turn the name of a device into that of a file.
fn is_device(name: &str) -> bool {
    let stem = name.split('.').next().unwrap_or(name).trim_end();
    let is_among = |text: &str, all: &[&str]| all.iter().any(|own| text.eq_ignore_ascii_case(own));
    let port = stem.strip_suffix(|c| matches!(c, '0'..='9' | '¹' | '²' | '³'));
    is_among(stem, &["CON", "PRN", "AUX", "NUL", "CONIN$", "CONOUT$"])
        || port.is_some_and(|port| is_among(port, &["COM", "LPT"]))
}

/// Whether the path leads to the directory with this volume and these names, or into it. A doubt is
/// an error and not `false`, because `false` lets a call pass a `deny_if`.
#[inline(never)]
pub(super) fn is_within(path: &str, volume: Volume, own: &[String]) -> Result<bool, &'static str> {
    let (path_volume, names) = resolve(path)?;
    let (own_root, own) = own.split_at(volume.name_count());
    let (root, names) = names.split_at(path_volume.name_count());
    let is_same_root = (root.iter().zip(own_root)).all(|(a, b)| a.eq_ignore_ascii_case(b));
    // `\\localhost\C$` is a drive, a drive may be a share, and a server has several names.
    if path_volume != volume || volume == Volume::Share && !is_same_root {
        return Err(OTHER_VOLUME);
    }
    let outside = || {
        let has_variable = names.iter().any(|name| name.contains('$'));
        if has_variable {
            Err(VARIABLE)
        } else {
            Ok(false)
        }
    };
    if !is_same_root || names.len() < own.len() {
        return outside();
    }
    let mut verdict = Ok(true);
    for (name, own) in names.iter().zip(own) {
        // The file system behind a share may tell case apart, as that of WSL does.
        if name == own || volume == Volume::Drive && name.eq_ignore_ascii_case(own) {
            continue;
        }
        verdict = if folded(name) == folded(own) {
            Err(OTHER_CASE)
        } else if name.contains('~') || own.contains('~') {
            Err(SHORT_NAME)
        } else {
            return outside();
        };
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::directory::Directory;

    fn judge(directory: &str, cases: &[(Result<bool, &str>, &[&str])]) {
        let directory = Directory::new(directory).unwrap();
        for (expected, paths) in cases {
            for path in *paths {
                assert_eq!(directory.contains(path), *expected, "{path} in {directory}");
            }
        }
    }

    #[test]
    fn a_path_on_a_drive_is_inside_or_outside_in_each_plain_spelling() {
        let inside = [
            r"C:\Users\ana\notes",
            "c:/users/ANA/Notes/",
            r"C:\\Users/ana\.\x\..\notes\a b\..c.md",
            r"C:\Users\ana\notes\LONGNA~1.TXT",
            r"C:\Users\ana\notes\~$a.docx",
            r"C:\Users\ana\notes\console\com10.txt",
        ];
        let outside = [
            r"C:\",
            r"C:\Users\ana",
            r"C:\Users\ana\notes2",
            r"C:\Users\ana\notes/..\secret",
            r"D:\Users\ana\notes",
            r"C:\PROGRA~1\app\bin",
        ];
        let cases = [(Ok(true), &inside[..]), (Ok(false), &outside)];
        judge(r"C:\Users\ana\notes", &cases);
        judge("c:/Users/ana/x/../notes/", &cases);
    }

    #[test]
    fn a_path_with_several_readings_is_refused_with_its_reason() {
        let relative = [
            "",
            "C:",
            "C:notes",
            r"\notes",
            "notes",
            r"~\notes",
            r" C:\notes",
        ];
        let foreign = [
            "/c/notes",
            "/mnt/c/notes",
            "file:///C:/notes",
            "//?/C:/notes",
        ];
        let prefixed = [r"%HOMEDRIVE%\notes", r"$env:X\notes", r"\??\C:\notes"];
        let streams = [r"C:\notes\a:b", r"C:\notes::$INDEX_ALLOCATION\a"];
        let signs = [r"C:\note?", r"C:\notes\%X%", "C:\\notes\\a\0"];
        let trimmed = [
            r"C:\notes.\a",
            r"C:\notes ",
            r"C:\notes\.. \a",
            r"C:\notes\...",
        ];
        let devices = [
            r"C:\notes\nul",
            r"C:\notes\COM1.tar.gz",
            r"C:\notes\Lpt² .a\b",
        ];
        judge(
            r"C:\notes",
            &[
                (Err(NOT_ABSOLUTE), &relative),
                (Err(NOT_ABSOLUTE), &foreign),
                (Err(NOT_ABSOLUTE), &prefixed),
                (Err(DEVICE_PATH), &[r"\\?\C:\notes", r"\\.\C:\notes"]),
                (Err(RESERVED_CHARACTER), &streams),
                (Err(RESERVED_CHARACTER), &signs),
                (Err(TRIMMED_NAME), &trimmed),
                (Err(TRIMMED_NAME), &[r"C:\notes'\."]),
                (Err(DEVICE_NAME), &devices),
                (Err(ABOVE_START), &[r"C:\..\notes"]),
                (Err(VARIABLE), &[r"C:\notes\$X\..\a", r"C:\$X\a"]),
                (Err(OTHER_VOLUME), &[r"\\localhost\C$\notes"]),
                (Err(SHORT_NAME), &[r"C:\NOTES~1\a"]),
                (Err(OTHER_CASE), &["C:\\note\u{17f}"]),
            ],
        );
    }

    #[test]
    fn a_directory_with_a_short_name_or_an_accent_must_be_spelled_alike() {
        judge(
            r"C:\RUNNER~1\Größe",
            &[
                (Ok(true), &[r"c:\runner~1\größE\a"]),
                (Ok(false), &[r"C:\runneradmin\other"]),
                (Err(SHORT_NAME), &[r"C:\runneradmin\Größe"]),
                (Err(OTHER_CASE), &[r"C:\RUNNER~1\GRÖßE"]),
            ],
        );
    }

    #[test]
    fn a_path_on_a_share_is_judged_only_on_that_share() {
        judge(
            r"\\files\team$\x",
            &[
                (Ok(true), &[r"\\FILES\Team$/y/../x\a"]),
                (Ok(false), &[r"\\files\team$", r"\\files\team$\y"]),
                (Err(OTHER_CASE), &[r"\\files\team$\X"]),
                (
                    Err(OTHER_VOLUME),
                    &[r"Z:\x", r"\\alias\team$\x", r"\\files\d$"],
                ),
                (Err(ABOVE_START), &[r"\\files\other\..\team$\x"]),
                (Err(TRIMMED_NAME), &[r"\\files\..\team$\x"]),
                (
                    Err(NOT_ABSOLUTE),
                    &[r"\\files", r"\\files\\team$", "//files/team$/x"],
                ),
            ],
        );
    }

    #[test]
    fn a_directory_is_written_so_that_it_reads_back() {
        for (text, written) in [
            ("C:/", r"C:\"),
            ("C:/a/./b/", r"C:\a\b"),
            (r"\\files\team", r"\\files\team"),
        ] {
            let directory = Directory::new(text).unwrap();
            assert_eq!(directory.to_string(), written);
            assert_eq!(Directory::new(written), Some(directory));
        }
        for text in [
            "C:",
            "C:a",
            r"\a",
            r"a\b",
            r"\\?\C:\a",
            r"C:\a.",
            "//files/team",
        ] {
            assert_eq!(Directory::new(text), None, "{text}");
        }
    }

    /// The file that Windows opens on a disk where `SECRET~1` is the short name of `secret files`.
    fn opened(path: &str) -> String {
        let mut file = String::from("c:");
        for name in path[3..].to_lowercase().replace('/', "\\").split('\\') {
            let long = name.split(':').next().unwrap().trim_end_matches(['.', ' ']);
            if name.trim_end() == ".." {
                file.truncate(file.rfind('\\').unwrap_or(file.len()));
            } else if !long.is_empty() {
                file = format!("{file}\\{}", long.replace("secret~1", "secret files"));
            }
        }
        file + "\\"
    }

    #[test]
    fn every_verdict_agrees_with_a_model_of_windows() {
        let names = "a|a|A|a.|b|secret files|Secret Files|secret files |SECRET~1|a::$INDEX_ALLOCATION|.|..|.. |...|";
        let names: Vec<_> = names.split('|').collect();
        let directory = Directory::new(r"C:\a\secret files").unwrap();
        let mut verdicts = [0, 0];
        for seed in 0..20_000 {
            let mut state = seed;
            let mut below = |count: usize| proto_ledger::rng::next(&mut state) as usize % count;
            let mut path = String::from("C:");
            for _ in 0..=below(5) {
                path = path + ["\\", "/"][below(2)] + names[below(names.len())];
            }
            if let Ok(is_inside) = directory.contains(&path) {
                let expected = opened(&path).starts_with(r"c:\a\secret files\");
                assert_eq!(is_inside, expected, "seed={seed}: {path}");
                verdicts[usize::from(is_inside)] += 1;
            }
        }
        assert!(verdicts.iter().all(|count| *count > 100), "{verdicts:?}");
    }
}
