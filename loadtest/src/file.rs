//! Reads the files that the command line names, each with a bound. They may be pipes.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

/// Longest file of grants, headers or certificates, bytes.
pub(crate) const LIST_BYTES_MAX: u64 = 16 << 20;
/// Longest file of arguments or of a result, bytes.
pub(crate) const DATA_BYTES_MAX: u64 = 256 << 20;

pub(crate) fn bytes(path: &Path, most: u64) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let mut bytes = Vec::new();
    file.by_ref().take(most).read_to_end(&mut bytes)?;
    if file.read(&mut [0])? > 0 {
        return Err(io::Error::other(format!("it has more than {most} bytes")));
    }
    Ok(bytes)
}

/// The text of a file, in UTF-8 or UTF-16.
pub(crate) fn text(path: &Path, most: u64) -> io::Result<String> {
    proto::doc::decode(&bytes(path, most)?).map_err(|problem| {
        io::Error::other(format!("line {}: {}", problem.at.line, problem.message))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_an_end_is_refused() {
        let error = text(Path::new("/dev/zero"), 1024).unwrap_err();
        assert_eq!(error.to_string(), "it has more than 1024 bytes");
    }
}
