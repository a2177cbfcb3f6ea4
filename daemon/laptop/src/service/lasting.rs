//! Paths that still lead to their programs after a reboot or an upgrade.

use std::{
    env,
    path::{Path, PathBuf},
};

/// The folders that a reboot empties.
pub(super) fn temporary_folders() -> Vec<PathBuf> {
    let runtime = env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    let folders = runtime.into_iter().chain([env::temp_dir()]);
    folders.filter(|folder| folder.is_absolute()).collect()
}

/// A value of `PATH` with the targets of its links that belong to one shell, such as those of fnm.
pub(super) fn search_path(path: &str, temporary: &[PathBuf]) -> String {
    let lasting = |folder: &str| {
        let is_temporary = folder.contains("fnm_multishells")
            || (temporary.iter()).any(|own| Path::new(folder).starts_with(own));
        let target = Path::new(folder).canonicalize().ok();
        let target = target.and_then(|target| target.into_os_string().into_string().ok());
        target
            .filter(|_| is_temporary)
            .unwrap_or_else(|| folder.to_owned())
    };
    Vec::from_iter(path.split(':').map(lasting)).join(":")
}

/// The link in `PATH` that leads to this program, if there is one. An upgrade may delete its target.
pub(super) fn program(own: PathBuf, search_path: &str) -> PathBuf {
    let mut links = env::split_paths(search_path).map(|folder| folder.join("tollgate"));
    let leads_here =
        |link: &PathBuf| link.is_absolute() && link.canonicalize().is_ok_and(|real| real == own);
    links.find(leads_here).unwrap_or(own)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::fs::symlink};

    #[test]
    fn a_link_of_one_login_is_resolved_and_a_lasting_one_is_preferred() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let [run, bin, version] = ["run", "bin", "1.0"].map(|name| root.join(name));
        for folder in [&run, &bin, &version] {
            fs::create_dir(folder).unwrap();
        }
        fs::write(version.join("tollgate"), "").unwrap();
        symlink(&version, run.join("shell")).unwrap();
        symlink(&version, root.join("current")).unwrap();
        symlink(version.join("tollgate"), bin.join("tollgate")).unwrap();
        let shown = root.display();
        assert_eq!(
            search_path(&format!("{shown}/run/shell:{shown}/current:/none"), &[run]),
            format!("{shown}/1.0:{shown}/current:/none")
        );
        assert_eq!(
            program(version.join("tollgate"), &format!("/none:{shown}/bin")),
            bin.join("tollgate")
        );
    }
}
