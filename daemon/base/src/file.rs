//! Reads the files that people name, each with a bound: a wrong path may lead to a disk image or to `/dev/zero`.

use cluster_platform::sys::OpenOptionsExt as _;
use proto::doc;
use std::{
    fs::{self, File},
    io::{self, Read},
    path::Path,
};

/// Longest configuration, policy, file of grants or file of a client, bytes.
pub const DOCUMENT_BYTES: u64 = doc::BYTES_MAX as u64;
/// Longest file of certificates or of a key, bytes.
pub const PEM_BYTES: u64 = 1 << 20;
/// Longest secret or token, bytes.
pub const SECRET_BYTES: u64 = 64 << 10;

/// A file that is read once: it may be a pipe.
pub fn bytes(path: &Path, most: u64) -> io::Result<Vec<u8>> {
    bounded(File::open(path)?, most)
}

/// A file that a running gateway reads again. Opening a pipe would wait for its writer.
pub fn regular(path: &Path, most: u64) -> io::Result<Vec<u8>> {
    let found = fs::metadata(path)?;
    match found.is_file() {
        true => bounded_expecting(File::open(path)?, most, found.len()),
        false => Err(io::Error::other("not a regular file")),
    }
}

/// The text of a document, in UTF-8 or UTF-16.
pub fn document(path: &Path) -> io::Result<String> {
    text(File::open(path)?, DOCUMENT_BYTES)
}

/// Like [`document`], for a file that is written back: a byte order mark of UTF-8 stays in its text.
pub fn document_to_edit(path: &Path) -> io::Result<String> {
    let bytes = bytes(path, DOCUMENT_BYTES)?;
    let mark = "\u{feff}";
    let text = decoded(&bytes)?;
    Ok(match bytes.starts_with(mark.as_bytes()) {
        true => format!("{mark}{text}"),
        false => text,
    })
}

/// A token, without the spaces, line ends and invisible characters around it. No error repeats it.
pub fn token(path: &Path) -> io::Result<String> {
    let text = text(File::open(path)?, SECRET_BYTES)?;
    let token = text.trim_matches(|c: char| c.is_whitespace() || doc::is_invisible(c));
    let is_odd = |c: &char| !c.is_ascii_graphic() || *c == '"';
    let why = match token.chars().find(is_odd) {
        None if token.is_empty() => "the file is empty".to_owned(),
        None => return Ok(token.to_owned()),
        Some(c) if doc::is_invisible(c) => format!("it contains {}", doc::character_name(c)),
        Some(_) => "it contains quotes, spaces or several lines".to_owned(),
    };
    let message = format!("{why}; the file must have the token and nothing else");
    Err(io::Error::new(io::ErrorKind::InvalidData, message))
}

/// The text of an open file or of standard input.
pub fn text(from: impl Read, most: u64) -> io::Result<String> {
    decoded(&bounded(from, most)?)
}

fn decoded(bytes: &[u8]) -> io::Result<String> {
    doc::decode(bytes).map_err(|problem| {
        let message = format!("line {}: {}", problem.at.line, problem.message);
        io::Error::new(io::ErrorKind::InvalidData, message)
    })
}

fn bounded(from: impl Read, most: u64) -> io::Result<Vec<u8>> {
    bounded_expecting(from, most, 0)
}

/// With room for the `expected` bytes, one system call reads them all.
fn bounded_expecting(from: impl Read, most: u64, expected: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(expected.min(most) as usize + 1);
    from.take(most + 1).read_to_end(&mut bytes)?;
    match bytes.len() as u64 > most {
        true => Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("longer than {most} bytes, the most for a file of this kind"),
        )),
        false => Ok(bytes),
    }
}

/// Makes a file with this mode. An older one is removed first, so that neither its mode, its readers nor a link decide
/// who can read the new one.
pub fn new_file(path: &Path, mode: u32) -> io::Result<File> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut options = File::options();
    options.write(true).create_new(true).mode(mode).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_read_as_editors_save_it_and_never_repeated() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8]| {
            fs::write(&file, bytes).unwrap();
            token(file.path()).map_err(|error| error.to_string())
        };
        for saved in [
            &b"tg_1\r\n"[..],
            b"\xef\xbb\xbftg_1",
            b"\xff\xfet\0g\0_\x001\0\r\0\n\0",
            "\u{a0}tg_1\u{200b}\n".as_bytes(),
        ] {
            assert_eq!(read(saved).unwrap(), "tg_1");
        }
        for (saved, why) in [
            ("\n", "empty"),
            ("“tg_1”", "quotes"),
            ("tg_1\ntg_2", "several lines"),
            ("tg\u{200b}_1", "U+200B"),
        ] {
            let said = read(saved.as_bytes()).unwrap_err();
            assert!(said.contains(why) && !said.contains("tg"), "{said}");
        }
    }
}
