//! What is done about the result of a check: a torn last write is cut off, and damage is refused.
//!
//! Damage in the very last write before an unclean stop looks the same as a torn write, and is cut
//! off too.

use super::{
    damaged, stopped,
    verify::{self, CheckedFile, Rest},
};
use crate::{disk, error::OpenError};
use cluster_platform::atomic_file;
use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, Read as _},
    path::Path,
};

/// Leaves only sound batches for the engine to read. If anything is damaged, no file is changed.
pub(super) fn prepare(dir: &Path) -> Result<(), OpenError> {
    // The engine's own lock: a log that is being written looks torn.
    let path = dir.join("LOCK");
    let lock = disk::create(&path).map_err(disk::at(&path))?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(OpenError::InUse(dir.to_owned())),
        Err(TryLockError::Error(error)) => return Err(disk::at(&path)(error)),
    }
    let prepared = cut_torn_ends(dir);
    // Closing would not unlock it while a process that is just being started shares the descriptor.
    lock.unlock().map_err(disk::at(&path))?;
    prepared
}

fn cut_torn_ends(dir: &Path) -> Result<(), OpenError> {
    let files = verify::check(dir, &stopped::read(dir))?;
    for CheckedFile { end, rest } in &files {
        if let Rest::Damaged(why) = rest {
            return Err(damaged(
                &dir.join(&end.name),
                format!("{why}; it is left unchanged"),
            ));
        }
    }
    for CheckedFile { end, rest } in files.iter().filter(|file| file.rest != Rest::Nothing) {
        let path = dir.join(&end.name);
        if let Rest::Torn(bytes) = rest {
            tracing::warn!(
                "{}: the node did not stop cleanly, and an incomplete last write is cut off: {bytes} bytes from byte {} on",
                path.display(),
                end.bytes
            );
        }
        cut(&path, end.bytes).map_err(disk::at(&path))?;
    }
    Ok(())
}

fn cut(path: &Path, bytes: usize) -> io::Result<()> {
    if bytes == 0 {
        // The engine does not accept a file without a header, and creates it again.
        fs::remove_file(path)?;
        return atomic_file::sync_parent(path);
    }
    let file = OpenOptions::new().write(true).open(path)?;
    file.set_len(bytes as u64)?;
    file.sync_all()
}

/// Copies a log up to its first damage into a new directory, and logs what is left out.
pub(crate) fn copy_sound_part(dir: &Path, to: &Path) -> Result<(), OpenError> {
    let files = match dir.exists() {
        true => verify::check(dir, &stopped::read(dir))?,
        false => Vec::new(),
    };
    if to.exists() {
        fs::remove_dir_all(to).map_err(disk::at(to))?;
    }
    disk::make_dir(to).map_err(disk::at(to))?;
    for CheckedFile { end, rest } in files {
        let (from, to) = (dir.join(&end.name), to.join(&end.name));
        let path = from.display();
        match rest {
            Rest::Damaged(why) => {
                tracing::warn!("{path} is damaged ({why}): every change from there on is lost");
            }
            Rest::Torn(_) => tracing::warn!("{path}: an incomplete last write is left out"),
            Rest::Nothing | Rest::Unused => {}
        }
        if end.bytes > 0 {
            let file = File::open(&from).map_err(disk::at(&from))?;
            let mut sound = file.take(end.bytes as u64);
            let copied = disk::create(&to).and_then(|mut copy| io::copy(&mut sound, &mut copy));
            copied.map_err(disk::at(&to))?;
        }
    }
    Ok(())
}
