//! Exports, imports and retires the directories of stopped slots.
//!
//! An archive has one top-level directory for each: `data` for the first slot's directory,
//! `data@<service>@<slot>` for that of another slot, and `volume@<name>` for a volume.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, PipeReader, Write};
use std::path::{Path, PathBuf};

use synod_images::{pack_data, remove_tree, unpack_data};
use synod_sys::clock::now_ms;
use synod_sys::directory_lock::DirectoryLock;
use synod_sys::file::sync_directory;

use crate::SlotPaths;
use crate::volumes::{AppVolumes, create_private_dir};

/// Directories that no instance can lock until this is dropped.
#[derive(Default)]
pub struct LockedSlotData {
    /// The paths by their names in an archive.
    directories: BTreeMap<String, PathBuf>,
    locks: Vec<DirectoryLock>,
    has_volumes: bool,
}

impl LockedSlotData {
    /// Locks the directories that a slot has on this node.
    pub fn add(&mut self, data_dir: &Path, app: &str, service: &str, slot: u32) -> io::Result<()> {
        let paths = SlotPaths::load(data_dir, app, service, slot)?.unwrap_or_default();
        let volumes = AppVolumes::new(data_dir, app);
        let is_first = self.directories.is_empty();
        for path in paths.resolve(data_dir) {
            if self.directories.values().any(|known| *known == path) {
                continue;
            }
            self.has_volumes |= path.starts_with(volumes.path());
            let name = match path.strip_prefix(volumes.path()) {
                Ok(volume) => format!("volume@{}", volume.display()),
                Err(_) if is_first => "data".to_owned(),
                Err(_) => format!("data@{service}@{slot}"),
            };
            if path.exists() {
                self.locks.push(lock(&path)?);
            }
            self.directories.insert(name, path);
        }
        Ok(())
    }

    pub fn check_present(&self) -> io::Result<()> {
        if self.locks.is_empty() {
            return Err(io::Error::other(
                "the slot has no directory here; `synod data release` frees it",
            ));
        }
        Ok(())
    }

    pub fn export(&self, output: &mut dyn Write) -> io::Result<()> {
        let mut present = self.directories.clone();
        present.retain(|_, path| path.exists());
        pack_data(&present, self.has_volumes, output)
    }

    /// Replaces the directories once the whole archive is on disk. Returns the new paths of the
    /// previous ones.
    pub fn import(&self, archive: PipeReader) -> io::Result<Vec<PathBuf>> {
        self.check_no_links()?;
        let first = self.directories.values().next();
        let first = first.ok_or_else(|| io::Error::other("the slot has no data directory"))?;
        let staging = with_suffix(first, ".import");
        create_private_dir(&staging)?;
        let _lock = lock(&staging)?;
        let tree = staging.join("tree");
        remove_tree(&tree)?;
        create_private_dir(&tree)?;
        let unpacked = unpack_data(archive, self.has_volumes, &tree).map_err(|error| {
            io::Error::other(format!(
                "failed to unpack the tar archive, and nothing was changed: {error}"
            ))
        });
        let retired = unpacked.and_then(|()| self.replace_from(&tree));
        // The next import removes any leftovers.
        let _ = remove_tree(&staging);
        retired
    }

    /// Fails for a symbolic link, since a rename would affect the link and not the data.
    fn check_no_links(&self) -> io::Result<()> {
        // A trailing slash would follow the link.
        let mut paths = self.directories.values().map(|path| path.components().as_path());
        let Some(link) = paths.find(|path| path.is_symlink()) else { return Ok(()) };
        Err(io::Error::other(format!(
            "{} is a symbolic link, and nothing was changed; set `data` to the link's target, or \
             link the parent directory instead",
            link.display()
        )))
    }

    fn replace_from(&self, tree: &Path) -> io::Result<Vec<PathBuf>> {
        let mismatch = |found: &str| {
            let names = Vec::from_iter(self.directories.keys().map(String::as_str)).join(", ");
            io::Error::other(format!("the archive has {found}, but its top level must be: {names}"))
        };
        let mut renames = Vec::new();
        for entry in fs::read_dir(tree)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            match self.directories.get(&name) {
                Some(path) if entry.file_type()?.is_dir() => renames.push((entry.path(), path)),
                _ => return Err(mismatch(&format!("{name:?}"))),
            }
        }
        if renames.is_empty() {
            return Err(mismatch("no entries"));
        }
        let retired = self.retire()?;
        renames.iter().try_for_each(|(from, to)| rename(from, to))?;
        Ok(retired)
    }

    /// Renames the directories that are not empty, and returns their new paths.
    pub fn retire(&self) -> io::Result<Vec<PathBuf>> {
        self.check_no_links()?;
        let suffix = format!(".retired-{}", now_ms());
        let mut retired = Vec::new();
        for path in self.directories.values() {
            if path.exists() && fs::remove_dir(path).is_err() {
                let new_path = with_suffix(path, &suffix);
                rename(path, &new_path)?;
                retired.push(new_path);
            }
        }
        Ok(retired)
    }
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(suffix);
    path.with_file_name(name)
}

fn lock(path: &Path) -> io::Result<DirectoryLock> {
    let in_use = || io::Error::other(format!("{} is in use; try again later", path.display()));
    DirectoryLock::acquire(path)?.ok_or_else(in_use)
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let parent = to.parent().unwrap_or(to);
    fs::create_dir_all(parent)?;
    fs::rename(from, to).and_then(|()| sync_directory(parent)).map_err(|error| {
        io::Error::other(format!("cannot rename {} to {}: {error}", from.display(), to.display()))
    })
}
