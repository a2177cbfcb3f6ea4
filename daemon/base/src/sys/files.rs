//! Files of a user's state directory.

use cluster_platform::sys::{DirBuilderExt as _, FileExt as _};
use std::{
    fs::{DirBuilder, File},
    io,
    path::Path,
};

/// Creates a directory that only its owner can enter, and the missing ones above it.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Replaces the first bytes of a file.
pub fn overwrite_start(file: &File, bytes: &[u8]) -> io::Result<()> {
    file.write_all_at(bytes, 0)
}
