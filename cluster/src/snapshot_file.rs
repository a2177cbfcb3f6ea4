//! The machine's state as a file, for the disk and for other voters.
//!
//! ```text
//! "TGSTATE1" · (length u32 LE, > 0 · chunk)* · 0 u32 · SHA-256 of all before it
//! ```
//!
//! The first chunk describes the file in JSON; the machine defines the others. A file is named by its index. It is
//! written under another name, synced and renamed. A snapshot made by the operator also contains the identity secret,
//! without which its counters could not be matched to callers. Such a file is as secret as the data directory.
//! It goes on with a second section of the same form, which begins with "TGUSAGE1" and has a chunk
//! for each part of the totals of usage. If the node has a `secrets.key`, a third section,
//! "TGSEALS1", has that file as its only chunk. A release that does not know a section stops
//! reading before it. The states beside the log, and those sent to other voters, have only the
//! first section.

use crate::{
    error::{Newer, OpenError},
    machine::{Image, Loader, Machine, MachineError, Manifest},
};
use aws_lc_rs::digest::{self, Context, SHA256};
use cluster_platform::atomic_file::AtomicFile;
use proto_ledger::limit::ledger::Bounds;
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, File},
    io::{self, BufReader, BufWriter, Read, Write},
    path::{Path, PathBuf},
};

/// Its last byte is the version of the format.
pub const MAGIC: &[u8; 8] = b"TGSTATE1";
/// Longest chunk that is read. A resource of the control plane may exceed the usual size.
const CHUNK_BYTES_MAX: usize = 16 << 20;
pub const TOTALS_MAGIC: &[u8; 8] = b"TGUSAGE1";
const TOTALS_CHUNK_BYTES_MAX: usize = 128 << 20;
pub const SECRETS_KEY_MAGIC: &[u8; 8] = b"TGSEALS1";
const SECRETS_KEY_BYTES_MAX: usize = 128 << 10;
const BUFFER_BYTES: usize = 256 << 10;
const ENDING: &str = "state";

/// Describes a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotInfo {
    /// The encoded [`Manifest`].
    manifest: Vec<u8>,
    /// The secret that hashes identities of limits; only in a snapshot made by the operator.
    pub secret: Option<[u8; 16]>,
    /// The section with the totals follows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_totals: bool,
    /// The section with `secrets.key` follows that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_secrets_key: bool,
}

/// The parts of the totals of usage, which are opaque here. None is empty.
pub type Totals = Box<dyn Iterator<Item = Vec<u8>> + Send>;

/// Returns the content of `secrets.key`, if a backup is to have one.
pub type ReadSecretsKey = Box<dyn FnOnce() -> io::Result<Option<Vec<u8>>> + Send>;

/// What a backup has beside the machine's state.
pub struct Attachments {
    pub totals: Totals,
    /// It is called after the state is taken, so that it finds every key which the state needs.
    pub secrets_key: ReadSecretsKey,
}

impl SnapshotInfo {
    pub fn new(image: &Image, secret: Option<[u8; 16]>) -> Self {
        Self {
            manifest: image.manifest.encode(),
            secret,
            has_totals: false,
            has_secrets_key: false,
        }
    }
}

/// Why a state cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{0}")]
    Damaged(&'static str),
    #[error(transparent)]
    Newer(Newer),
    #[error(transparent)]
    Machine(MachineError),
}

impl From<MachineError> for LoadError {
    fn from(error: MachineError) -> Self {
        match error {
            MachineError::Rules(version) => Self::Newer(Newer::version("rules", version)),
            MachineError::Format(version) => Self::Newer(Newer::version("format", version)),
            MachineError::Damaged(_) => Self::Machine(error),
        }
    }
}

impl LoadError {
    /// Why a node with this file cannot be opened. The remedy is given only for damage.
    pub(crate) fn at(self, path: &Path, remedy: &'static str) -> OpenError {
        let path = path.to_owned();
        match self {
            Self::Newer(newer) => OpenError::Newer { path, newer },
            error => OpenError::Damaged {
                path,
                why: error.to_string(),
                remedy,
            },
        }
    }
}

/// The path of the state at an index.
pub fn path(dir: &Path, index: u64) -> PathBuf {
    dir.join(format!("{index:020}.{ENDING}"))
}

/// Writes a state to a directory. Its name is on disk when this returns.
pub fn write(dir: &Path, image: &Image) -> io::Result<PathBuf> {
    let path = path(dir, image.manifest.index);
    write_to(&path, image, &SnapshotInfo::new(image, None))?;
    Ok(path)
}

/// Writes a state to this path.
pub fn write_to(path: &Path, image: &Image, info: &SnapshotInfo) -> io::Result<()> {
    begin_file(path, image, info)?.commit()
}

/// Writes an operator's snapshot to this path.
pub(crate) fn write_backup(
    path: &Path,
    image: &Image,
    secret: [u8; 16],
    attachments: Attachments,
) -> io::Result<()> {
    let secrets_key = (attachments.secrets_key)()?;
    let info = SnapshotInfo {
        has_totals: true,
        has_secrets_key: secrets_key.is_some(),
        ..SnapshotInfo::new(image, Some(secret))
    };
    let new = begin_file(path, image, &info)?;
    write_section(&new.file, TOTALS_MAGIC, attachments.totals)?;
    if let Some(key) = secrets_key {
        write_section(&new.file, SECRETS_KEY_MAGIC, std::iter::once(key))?;
    }
    new.commit()
}

/// Writes the first section.
fn begin_file(path: &Path, image: &Image, info: &SnapshotInfo) -> io::Result<AtomicFile> {
    // A backup lies among a user's files, one of which may end in `.new`.
    let new = AtomicFile::create_as(path, path.with_added_extension("tollgate.new"))?;
    let info = serde_json::to_vec(info)?;
    write_section(
        &new.file,
        MAGIC,
        std::iter::once(info).chain(image.chunks()),
    )?;
    Ok(new)
}

fn write_section(
    file: &File,
    magic: &[u8; 8],
    chunks: impl Iterator<Item = Vec<u8>>,
) -> io::Result<()> {
    let mut out = Hashed {
        to: BufWriter::with_capacity(BUFFER_BYTES, file),
        hash: Context::new(&SHA256),
    };
    out.write(magic)?;
    for chunk in chunks {
        let length = u32::try_from(chunk.len()).map_err(|_| io::ErrorKind::FileTooLarge)?;
        out.write(&length.to_le_bytes())?;
        out.write(&chunk)?;
    }
    out.write(&0_u32.to_le_bytes())?;
    out.to.write_all(out.hash.clone().finish().as_ref())?;
    out.to.flush()
}

/// Reads the machine that a manifest describes.
pub fn load(path: &Path, manifest: Manifest, bounds: Bounds) -> Result<Machine, LoadError> {
    let (machine, info) = load_any(path, bounds)?;
    if info.manifest != manifest.encode() {
        return Err(LoadError::Damaged("it contains another state"));
    }
    Ok(machine)
}

/// Reads any machine.
pub fn load_any(path: &Path, bounds: Bounds) -> Result<(Machine, SnapshotInfo), LoadError> {
    load_from(
        &mut BufReader::with_capacity(BUFFER_BYTES, File::open(path)?),
        bounds,
    )
}

/// Reads any machine from the content of a file.
pub(crate) fn load_from(
    from: &mut dyn Read,
    bounds: Bounds,
) -> Result<(Machine, SnapshotInfo), LoadError> {
    let mut chunks = read(from, MAGIC, CHUNK_BYTES_MAX)?.into_iter();
    let info = chunks.next().ok_or(LoadError::Damaged("it is empty"))?;
    let info: SnapshotInfo = serde_json::from_slice(&info)
        .map_err(|_| LoadError::Damaged("its description cannot be read"))?;
    let mut loader = Loader::new(Manifest::decode(&info.manifest)?, bounds);
    for chunk in chunks {
        loader.chunk(&chunk)?;
    }
    Ok((loader.finish()?, info))
}

/// Reads the totals that follow the state which `info` describes.
pub(crate) fn load_totals(
    from: &mut dyn Read,
    info: &SnapshotInfo,
) -> Result<Vec<Vec<u8>>, LoadError> {
    if !info.has_totals {
        return Ok(Vec::new());
    }
    read_announced(from, TOTALS_MAGIC, TOTALS_CHUNK_BYTES_MAX)
}

/// Reads the content of `secrets.key`, which follows the totals.
pub(crate) fn load_secrets_key(
    from: &mut dyn Read,
    info: &SnapshotInfo,
) -> Result<Option<Vec<u8>>, LoadError> {
    if !info.has_secrets_key {
        return Ok(None);
    }
    let chunks = read_announced(from, SECRETS_KEY_MAGIC, SECRETS_KEY_BYTES_MAX)?;
    Ok(Some(chunks.concat()))
}

/// Reads a section that the file's description has promised.
fn read_announced(
    from: &mut dyn Read,
    magic: &[u8; 8],
    chunk_bytes_max: usize,
) -> Result<Vec<Vec<u8>>, LoadError> {
    read(from, magic, chunk_bytes_max).map_err(|error| match error {
        LoadError::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            LoadError::Damaged("it ends too early")
        }
        error => error,
    })
}

/// The chunks of a section whose hash matches. Only then does an unknown version in them mean a
/// newer release.
fn read(
    mut from: impl Read,
    expected: &[u8; 8],
    chunk_bytes_max: usize,
) -> Result<Vec<Vec<u8>>, LoadError> {
    let mut hash = Context::new(&SHA256);
    let mut magic = [0; 8];
    from.read_exact(&mut magic)?;
    let ([name @ .., version], [own_name @ .., own_version]) = (magic, *expected);
    if name == own_name && version > own_version && version.is_ascii_digit() {
        let newer = Newer::version("snapshot", char::from(version));
        return Err(LoadError::Newer(newer));
    }
    if magic != *expected {
        return Err(LoadError::Damaged("it is not a snapshot of Tollgate"));
    }
    hash.update(&magic);
    let mut chunks = Vec::new();
    loop {
        let mut length = [0; 4];
        from.read_exact(&mut length)?;
        hash.update(&length);
        let length = u32::from_le_bytes(length) as usize;
        if length == 0 {
            break;
        }
        if length > chunk_bytes_max {
            return Err(LoadError::Damaged("a chunk is too long"));
        }
        let mut chunk = Vec::with_capacity(length);
        if from.by_ref().take(length as u64).read_to_end(&mut chunk)? < length {
            return Err(LoadError::Damaged("it ends too early"));
        }
        hash.update(&chunk);
        chunks.push(chunk);
    }
    let mut expected = [0; digest::SHA256_OUTPUT_LEN];
    from.read_exact(&mut expected)?;
    if expected != hash.finish().as_ref() {
        return Err(LoadError::Damaged("its hash does not match"));
    }
    Ok(chunks)
}

/// Removes incomplete files, and states older than `newest` that are not in `keep`.
pub fn remove_old(dir: &Path, newest: u64, keep: &[u64]) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let index: Option<u64> = path
            .file_stem()
            .and_then(|stem| stem.to_str()?.parse().ok());
        let is_state = path.extension().is_some_and(|ending| ending == ENDING);
        let is_half = path.extension().is_some_and(|ending| ending == "new");
        let is_old = index.is_none_or(|index| index < newest && !keep.contains(&index));
        if is_half || (is_state && is_old) {
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

struct Hashed<'a> {
    to: BufWriter<&'a File>,
    hash: Context,
}

impl Hashed<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.hash.update(bytes);
        self.to.write_all(bytes)
    }
}
