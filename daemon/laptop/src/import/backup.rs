//! Keeps copies of a client's file where its servers do not work.
//!
//! A copy has the secrets that an import takes out of the file, and the file often lies in a project that servers are
//! given. So the copy goes to another folder, and a symbolic link beside the file leads to it, also after the project has
//! moved. The copy is named `PATH.RANDOM.MODE.backup-1`: a hash of the link's path, a part that a project from somebody
//! else cannot guess, and the file's permissions before its import. RANDOM ends in a hash of the gateway's folder for secrets.

use super::{
    changes::{Access, Changes},
    command_line::CommandLine,
    document::Document,
    edit, names, placeholders, read,
};
use crate::protect::wraps::default_states;
use anyhow::Context as _;
use cluster_platform::sys;
use daemon_base::{clock, hash::fingerprint};
use daemon_config::{Loaded, exposure};
use std::{
    collections::HashSet,
    path::{Path, PathBuf},
};

/// Added to the name of the client's file.
pub(super) const BEFORE_IMPORT: &str = "before-tollgate";
const BEFORE_UNDO: &str = "before-undo";
const COPY_EXTENSION: &str = "backup-1";
/// Added to the name of a copy, for a link to the configuration that has the file's grants.
const CONFIG_EXTENSION: &str = "config-1";
const PRIVATE: u32 = 0o600;

/// The copies of one client's file.
pub(super) struct Backups<'a> {
    file: &'a Document,
    /// The file with every entry as it was before its first import.
    pub original: Option<Document>,
    /// Where that is, unless it lies beside the file.
    pub linked: Option<PathBuf>,
    /// The file's permissions before its import, if they are known.
    pub mode: Option<u32>,
}

impl<'a> Backups<'a> {
    pub(super) fn open(file: &'a Document) -> anyhow::Result<Self> {
        let path = file.path.with_added_extension(BEFORE_IMPORT);
        let shown = path.display();
        let linked = path.read_link().ok().map(|copy| {
            // `move_exposed` leaves such a link.
            let moved = copy
                .read_link()
                .ok()
                .filter(|moved| moved.file_name() == copy.file_name());
            moved.unwrap_or(copy)
        });
        // In a project that somebody else prepared, a link could lead to any file of the user.
        let mode = linked.as_deref().map(|copy| {
            let mode = mode_in_name(copy).filter(|_| copy.is_absolute() && !copy.is_symlink());
            mode.with_context(|| {
                format!("{shown} is a symbolic link to another file than a backup: remove it")
            })
        });
        let mode = mode.transpose()?;
        let original = read(&path)?.map(|text| file.with_text(&text));
        let original = original.transpose().with_context(|| shown.to_string())?;
        Ok(Self {
            file,
            original,
            linked,
            mode,
        })
    }

    /// Plans the backup of an import. `secrets` is the gateway's folder for secrets, if the import takes any out of the file.
    /// `configured` has the servers of earlier imports.
    pub(super) fn before_import(
        &self,
        secrets: Option<PathBuf>,
        configured: Option<&Loaded>,
        changes: &mut Changes,
    ) -> anyhow::Result<()> {
        let file = self.file;
        let path = file.path.with_added_extension(BEFORE_IMPORT);
        let text = match &self.original {
            Some(earlier) => edit::restore(file, earlier)?,
            None => file.text.clone(),
        };
        let config = secrets
            .as_ref()
            .map(|folder| folder.with_file_name(super::setup::CONFIG));
        let takes_secrets = secrets.is_some();
        let gateway = secrets.as_deref().map(gateway_mark).unwrap_or_default();
        let folder = self.safe_folder(&file.with_text(&text)?, secrets, configured);
        if takes_secrets && folder.is_none() {
            changes.said.push(format!(
                "remark: the backup {} has the entries' secrets, and no folder was found for it outside the servers' folders: \
                 move it away until you need --undo",
                path.display()
            ));
        }
        let present: HashSet<_> = file.entries.iter().map(|entry| &entry.keys).collect();
        // The earlier backup alone has the original of an entry that was renamed.
        if let Some(earlier) = &self.original
            && earlier
                .entries
                .iter()
                .any(|was| !present.contains(&was.keys))
        {
            keep(
                unused(&path),
                &earlier.text,
                folder.as_deref(),
                &gateway,
                PRIVATE,
                changes,
            );
        }
        let mode = self.mode.filter(|_| file.imported().next().is_some());
        let mode = mode.unwrap_or(sys::mode_of(&file.path.metadata()?) & 0o777);
        let copy = keep(path, &text, folder.as_deref(), &gateway, mode, changes);
        if let Some((copy, config)) = copy.zip(config) {
            changes.link(copy.with_added_extension(CONFIG_EXTENSION), config);
        }
        Ok(())
    }

    /// The configuration of the file's last import, if that was recorded.
    pub(super) fn config(&self) -> Option<PathBuf> {
        let copy = self
            .file
            .path
            .with_added_extension(BEFORE_IMPORT)
            .read_link()
            .ok()?;
        copy.with_added_extension(CONFIG_EXTENSION).read_link().ok()
    }

    /// The file as it was before its last undo.
    pub(super) fn last_undone(&self) -> anyhow::Result<Option<Document>> {
        let first = self.file.path.with_added_extension(BEFORE_UNDO);
        let later = (2..).map(|number| PathBuf::from(format!("{}-{number}", first.display())));
        let last = later
            .take_while(|path| path.symlink_metadata().is_ok())
            .last();
        let text = read(&last.unwrap_or(first))?;
        text.map(|text| self.file.with_text(&text)).transpose()
    }

    /// Plans a copy of the file as it is now, because the entries that an undo replaces may have been edited.
    pub(super) fn before_undo(&self, restored: &Document, changes: &mut Changes) {
        let path = unused(&self.file.path.with_added_extension(BEFORE_UNDO));
        // The import has chosen its folder with the servers of other files in view too.
        let chosen = self.linked.as_deref().and_then(Path::parent);
        let chosen = chosen.filter(|folder| is_writable(folder) && !is_given(restored, folder));
        let folder = chosen
            .map(Path::to_owned)
            .or_else(|| self.safe_folder(restored, None, None));
        keep(
            path,
            &self.file.text,
            folder.as_deref(),
            "",
            PRIVATE,
            changes,
        );
    }

    /// A folder that no server of `original` or `configured` is given, if the copies need one.
    fn safe_folder(
        &self,
        original: &Document,
        secrets: Option<PathBuf>,
        configured: Option<&Loaded>,
    ) -> Option<PathBuf> {
        let other = secrets.or_else(|| Some(self.linked.as_ref()?.parent()?.to_owned()))?;
        state_folder().into_iter().chain([other]).find(|folder| {
            let copy = [folder.join(COPY_EXTENSION)];
            is_writable(folder)
                && !is_given(original, folder)
                && configured.is_none_or(|loaded| exposure::of_files(loaded, &copy).is_empty())
        })
    }
}

fn gateway_mark(secrets: &Path) -> String {
    fingerprint(&secrets.to_string_lossy())
}

fn state_folder() -> Option<PathBuf> {
    Some(default_states()?.with_file_name("import"))
}

/// Moves the copies of earlier imports into `safe` if a server is now given their folder. A link stays in the place of each,
/// because the client's file that leads there is not known. Returns warnings about those that stay.
pub(super) fn move_exposed(loaded: &Loaded, safe: &Path) -> anyhow::Result<Vec<String>> {
    let entries = state_folder().and_then(|folder| folder.read_dir().ok());
    let paths = entries
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let copies =
        Vec::from_iter(paths.filter(|path| mode_in_name(path).is_some() && !path.is_symlink()));
    let warnings = exposure::of_files(loaded, &copies);
    if warnings.is_empty() || !exposure::of_files(loaded, &[safe.join(COPY_EXTENSION)]).is_empty() {
        return Ok(warnings);
    }
    // The copies of another gateway would be lost with this one's folder.
    let mark = gateway_mark(safe);
    let (copies, others): (Vec<_>, Vec<_>) = copies
        .into_iter()
        .partition(|copy| copy.to_string_lossy().contains(&mark));
    if copies.is_empty() {
        return Ok(warnings);
    }
    let mut changes = Changes::default();
    changes.folder(safe.to_owned(), 0o700);
    for copy in copies {
        let moved = safe.join(copy.file_name().unwrap_or_default());
        changes.file(moved.clone(), std::fs::read(&copy)?, Access::Private);
        changes.link(copy, moved);
    }
    changes.said.push(format!(
        "moved: the backups of earlier imports into {}, since a server is given their folder",
        safe.display()
    ));
    changes.commit(|| Ok(()))?;
    Ok(exposure::of_files(loaded, &others))
}

/// Plans a copy in `folder` with a link at `path`, or without a folder the copy at `path`.
/// Returns where the link leads.
fn keep(
    path: PathBuf,
    text: &str,
    folder: Option<&Path>,
    gateway: &str,
    mode: u32,
    changes: &mut Changes,
) -> Option<PathBuf> {
    let Some(folder) = folder else {
        changes.said.push(format!("kept: {}", path.display()));
        changes.file(path, text, Access::Private);
        return None;
    };
    let owner = fingerprint(&path.to_string_lossy());
    // A project that was copied has a link to the backup of the first one, which must stay as it is.
    let earlier = path.read_link().ok().filter(|copy| {
        copy.parent() == Some(folder)
            && copy.file_prefix().is_some_and(|prefix| *prefix == *owner)
            && mode_in_name(copy) == Some(mode)
    });
    let random = u64::from_le_bytes(clock::random());
    let copy = earlier.unwrap_or_else(|| {
        folder.join(format!(
            "{owner}.{random:016x}{gateway}.{mode:o}.{COPY_EXTENSION}"
        ))
    });
    changes.said.push(format!(
        "kept: {}, a link into {}",
        path.display(),
        folder.display()
    ));
    changes.folder(folder.to_owned(), 0o700);
    changes.file(copy.clone(), text, Access::Private);
    changes.link(path, copy.clone());
    Some(copy)
}

fn mode_in_name(copy: &Path) -> Option<u32> {
    let parts: Vec<_> = copy.file_name()?.to_str()?.split('.').collect();
    let [_, _, mode, COPY_EXTENSION] = parts[..] else {
        return None;
    };
    u32::from_str_radix(mode, 8)
        .ok()
        .filter(|mode| *mode <= 0o777)
}

fn unused(path: &Path) -> PathBuf {
    let is_taken = |path: &str| Path::new(path).symlink_metadata().is_ok();
    names::unused(&path.to_string_lossy(), is_taken).into()
}

fn is_writable(folder: &Path) -> bool {
    let nearest = folder.ancestors().find(|above| above.exists());
    nearest.is_some_and(|above| above.is_dir() && sys::is_writable(above))
}

/// Whether a folder lies in the project of one of these entries, or in a folder that its command is given.
fn is_given(file: &Document, folder: &Path) -> bool {
    let copy = [folder.join(COPY_EXTENSION)];
    file.entries.iter().any(|entry| {
        let project = file.project(entry);
        let mut texts = CommandLine::of(&entry.value)
            .map(|line| line.args)
            .unwrap_or_default();
        texts.extend(entry.value["cwd"].as_str().map(str::to_owned));
        let variables = entry.value["env"].as_object().into_iter().flatten();
        texts.extend(variables.filter_map(|(_, value)| Some(value.as_str()?.to_owned())));
        let mut given = placeholders::filled_in(file, entry, &texts);
        // A folder may stand in a list, or in a shell's command.
        let words = given
            .iter()
            .flat_map(|text| text.split([' ', ',', ':', ';', '"', '\'']));
        let folders: Vec<_> = words
            .filter(|word| word.starts_with(['/', '~']))
            .map(str::to_owned)
            .collect();
        given.extend(folders);
        given.extend(project.map(|project| project.display().to_string()));
        !exposure::of_command(&given, project, &copy).is_empty()
    })
}
