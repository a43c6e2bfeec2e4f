//! Implements [`Project`] on the local file system.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::Result;
use synod_import::{Project, ProjectEntry};
use synod_operation::{Failure, FailureKind};

/// Larger project files are not read.
const FILE_LEN_MAX: u64 = 1 << 20;
/// Debian and Ubuntu install each PostgreSQL version here, outside `PATH`.
const POSTGRESQL_DIR: &str = "/usr/lib/postgresql";

pub(super) struct ProjectDir(PathBuf);

impl ProjectDir {
    pub(super) fn open(path: &Path) -> Result<Self> {
        let found = fs::canonicalize(path).ok().filter(|path| path.is_dir());
        let missing = || {
            Failure::new(FailureKind::NotFound, format!("directory {} not found", path.display()))
        };
        Ok(Self(found.ok_or_else(missing)?))
    }

    pub(super) fn name(&self) -> String {
        self.0.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Returns the project-relative path of `file`, which is relative to the working directory or
    /// to the project.
    pub(super) fn relative_path(&self, file: &Path) -> Result<String> {
        let display_path = file.display();
        let found = [file.to_owned(), self.0.join(file)].into_iter().find(|path| path.exists());
        let found = found.ok_or_else(|| {
            Failure::new(FailureKind::NotFound, format!("file {display_path} not found"))
        })?;
        // Resolve only the directory. If the file is a symlink, paths in it are relative to the
        // link.
        let found = std::path::absolute(found)?;
        let dir = fs::canonicalize(found.parent().unwrap_or(&found))?;
        let path = dir.join(found.file_name().unwrap_or_default());
        Ok(path.strip_prefix(&self.0).unwrap_or(&path).to_string_lossy().into_owned())
    }
}

impl Project for ProjectDir {
    fn root(&self) -> String {
        self.0.to_string_lossy().into_owned()
    }

    fn text(&self, path: &str) -> Option<String> {
        let path = self.0.join(path);
        // Reading a FIFO could block forever.
        fs::metadata(&path).ok().filter(|file| file.is_file() && file.len() <= FILE_LEN_MAX)?;
        let bytes = fs::read(path).ok()?;
        Some(
            synod_manifest::decode_text(&bytes)
                .unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned()),
        )
    }

    fn entries(&self, dir: &str) -> Vec<ProjectEntry> {
        let entry = |entry: fs::DirEntry| {
            Some(ProjectEntry {
                name: entry.file_name().into_string().ok()?,
                is_dir: entry.path().is_dir(),
            })
        };
        fs::read_dir(self.0.join(dir)).into_iter().flatten().flatten().filter_map(entry).collect()
    }

    fn program(&self, name: &str) -> Option<String> {
        let is_executable = |path: &PathBuf| {
            fs::metadata(path)
                .is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
        };
        let path = env::var_os("PATH").unwrap_or_default();
        // pyenv has a shim for each of its versions, which fails unless that version is selected.
        let is_shim = |dir: &PathBuf| name.starts_with("python3.") && dir.ends_with("shims");
        if env::split_paths(&path).any(|dir| !is_shim(&dir) && is_executable(&dir.join(name))) {
            return Some(name.to_owned());
        }
        let mut fallback_dirs = newest_postgresql().into_iter().chain([PathBuf::from("/usr/sbin")]);
        fallback_dirs
            .find_map(|dir| Some(dir.join(name)).filter(is_executable)?.to_str().map(str::to_owned))
    }

    fn is_root(&self) -> bool {
        synod_sys::user::id() == 0
    }
}

fn newest_postgresql() -> Option<PathBuf> {
    let versions = fs::read_dir(POSTGRESQL_DIR).ok()?.flatten();
    let servers = versions.filter(|version| version.path().join("bin/postgres").exists());
    let newest = servers.max_by_key(|version| version.file_name().to_str()?.parse::<u32>().ok())?;
    Some(newest.path().join("bin"))
}
