//! The private directory with the files and secrets of one instance.
//!
//! ```text
//! secrets.json                    for probes, `synod env` and `synod exec`
//! files/                          $SYNOD_FILES
//!   ..3fa9/tls.key                one generation of all files
//!   ..data -> ..3fa9              renaming this link replaces all files at once
//!   tls.key -> ..data/tls.key
//! mounted/tls.key                 a copy for a container that mounts this single file
//! ```
//!
//! `files/` has the layout of a Kubernetes volume, which many file watchers know. The service's
//! user owns the files but no directory, so it cannot redirect the writes of a root daemon.
//! An image may switch to any user, so its files are readable by all, and only the top directory,
//! which it does not mount, is private.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{
    DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, chown, fchown, symlink,
};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use synod_spec::{MountSource, Service};
use synod_sys::file::{Durability, is_writable_tmpfs, replace};
use synod_sys::random;
use synod_sys::user::{self, UserCredentials};

use super::{ResolvedValues, SecretTexts};
use crate::container::FILES_PATH;

const CURRENT_LINK: &str = "..data";
const SECRETS_FILE: &str = "secrets.json";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ValueDirectory {
    path: PathBuf,
    /// The user and group of a service that does not run as the daemon's user.
    owner: Option<(u32, u32)>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_for_image: bool,
    /// The files that a container mounts singly.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    mounted: BTreeSet<String>,
}

impl ValueDirectory {
    pub(crate) fn is_needed(service: &Service) -> bool {
        !service.files.is_empty() || !service.secret_names().is_empty()
    }

    /// Chooses a new path, if the service needs one. [`Self::write`] creates the directory.
    pub(crate) fn choose(
        data_dir: &Path,
        service: &Service,
        user: Option<&UserCredentials>,
    ) -> io::Result<Option<Self>> {
        if !Self::is_needed(service) {
            return Ok(None);
        }
        let parent = if !service.secret_names().is_empty() {
            find_tmpfs(user)?
        } else if user.is_some() {
            // Other users cannot enter the data directory.
            find_tmpfs(user).unwrap_or_else(|_| "/tmp".into())
        } else {
            data_dir.join("files")
        };
        let path = parent.join(format!("synod-{}", random::hex(16)?));
        let owner = user.map(|user| (user.user, user.group));
        let mounted = service.mounts().iter().filter_map(|mount| match &mount.source {
            MountSource::File(name) => Some(name.clone()),
            _ => None,
        });
        Ok(Some(Self {
            path,
            owner,
            is_for_image: service.image().is_some(),
            mounted: mounted.collect(),
        }))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the value of `SYNOD_FILES`.
    pub(crate) fn files_in_instance(&self) -> PathBuf {
        if self.is_for_image { FILES_PATH.into() } else { self.files() }
    }

    pub(crate) fn mounted_file(&self, name: &str) -> PathBuf {
        self.path.join("mounted").join(name)
    }

    pub(crate) fn files(&self) -> PathBuf {
        self.path.join("files")
    }

    /// Returns whether nothing is missing.
    pub(crate) fn is_intact(&self, service: &Service) -> bool {
        is_own_directory(&self.path)
            && self.path.join(SECRETS_FILE).exists()
            && service.files.keys().all(|name| self.files().join(name).exists())
    }

    pub(crate) fn has_contents(&self, values: &ResolvedValues) -> bool {
        values.files.iter().all(|(name, content)| {
            fs::read(self.files().join(name)).is_ok_and(|found| found == *content)
        })
    }

    pub(super) fn secrets(&self) -> io::Result<SecretTexts> {
        // The parser's error could quote a value.
        serde_json::from_slice(&fs::read(self.path.join(SECRETS_FILE))?)
            .map_err(|_| io::ErrorKind::InvalidData.into())
    }

    /// Creates the directory if needed, and replaces all files at once. The previous generation
    /// stays until [`Self::remove_old_generations`], because a reader may be opening a file in it.
    pub(crate) fn write(&self, values: &ResolvedValues) -> io::Result<()> {
        // Secrets come first, so that they are masked before the program can print them.
        self.write_secrets(values).and_then(|()| self.write_files(values)).map_err(|error| {
            io::Error::other(format!("failed to write to {}: {error}", self.path.display()))
        })
    }

    fn write_secrets(&self, values: &ResolvedValues) -> io::Result<()> {
        let secrets = values.secret_texts();
        // The file system may have been unmounted since the path was chosen.
        if !secrets.0.is_empty() && !self.path.parent().is_some_and(is_writable_tmpfs) {
            return Err(io::Error::other("it is no longer on a tmpfs; restart the service"));
        }
        self.create_directory(&self.path)?;
        let secrets = secrets.with_older(self.secrets().unwrap_or_default());
        replace(&self.path.join(SECRETS_FILE), &serde_json::to_vec(&secrets)?, Durability::Volatile)
    }

    fn write_files(&self, values: &ResolvedValues) -> io::Result<()> {
        let files = self.files();
        self.create_directory(&files)?;
        let generation = format!("..{}", random::hex(8)?);
        for (name, content) in &values.files {
            let mut path = files.join(&generation);
            for component in Path::new(name) {
                self.create_directory(&path)?;
                path.push(component);
            }
            self.create_file(&path, content)?;
            if self.mounted.contains(name) {
                self.write_mounted_file(name, content)?;
            }
        }
        replace_link(&files, CURRENT_LINK, &generation)?;
        // Existing links are replaced too, so that a watcher of the directory sees their names.
        let names: BTreeSet<&str> =
            values.files.keys().filter_map(|name| name.split('/').next()).collect();
        names
            .into_iter()
            .try_for_each(|name| replace_link(&files, name, &format!("{CURRENT_LINK}/{name}")))
    }

    /// Writes in place, because a mount does not follow a rename.
    fn write_mounted_file(&self, name: &str, content: &[u8]) -> io::Result<()> {
        let path = self.mounted_file(name);
        let create = |parent| DirBuilder::new().recursive(true).mode(0o700).create(parent);
        path.parent().map_or(Ok(()), create)?;
        if !fs::read(&path).is_ok_and(|found| found == content) {
            fs::write(&path, content)?;
        }
        fs::set_permissions(&path, Permissions::from_mode(0o644))
    }

    /// Removes replaced and incomplete generations. Any that remain go when the instance ends.
    pub(crate) fn remove_old_generations(&self) {
        if !is_own_directory(&self.path) {
            return;
        }
        let current = match fs::read_link(self.files().join(CURRENT_LINK)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return,
            current => current.unwrap_or_default(),
        };
        for entry in fs::read_dir(self.files()).into_iter().flatten().flatten() {
            let name = entry.file_name();
            if name.to_string_lossy().starts_with("..") && name != CURRENT_LINK && name != current {
                let _ = fs::remove_dir_all(entry.path());
            }
        }
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        // Any user can take the name of a directory that has vanished from `/dev/shm`.
        if !is_own_directory(path) {
            return Err(io::Error::other("another program has replaced it; restart the service"));
        }
        if self.is_for_image && path != self.path {
            return fs::set_permissions(path, Permissions::from_mode(0o755));
        }
        let Some((_, group)) = self.owner else { return Ok(()) };
        chown(path, None, Some(group))?;
        fs::set_permissions(path, Permissions::from_mode(0o750))
    }

    fn create_file(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let mut file = File::options().write(true).create_new(true).mode(0o400).open(path)?;
        file.write_all(content)?;
        if self.is_for_image {
            file.set_permissions(Permissions::from_mode(0o444))?;
        }
        self.owner.map_or(Ok(()), |(user, group)| fchown(&file, Some(user), Some(group)))
    }
}

fn is_own_directory(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| found.is_dir() && found.uid() == user::id())
}

fn replace_link(directory: &Path, name: &str, target: &str) -> io::Result<()> {
    let temporary = directory.join(format!("..link-{}", random::hex(8)?));
    symlink(target, &temporary)?;
    fs::rename(temporary, directory.join(name))
}

/// Returns a directory on tmpfs that this process can write to and `user` can enter.
fn find_tmpfs(user: Option<&UserCredentials>) -> io::Result<PathBuf> {
    let runtime_dir = std::env::var_os("XDG_RUNTIME_DIR").unwrap_or_default();
    let candidates = ["/dev/shm".into(), runtime_dir.into(), "/run".into(), "/tmp".into()];
    let is_usable = |path: &PathBuf| {
        path.is_absolute()
            && is_writable_tmpfs(path)
            && user.is_none_or(|user| user.first_inaccessible(path).is_none())
    };
    candidates.into_iter().find(is_usable).ok_or_else(|| {
        io::Error::other(
            "its secrets need a writable tmpfs, and there is none at /dev/shm, $XDG_RUNTIME_DIR, \
             /run or /tmp; run `mount -t tmpfs tmpfs /dev/shm`",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(files: &[(&str, &str)]) -> ResolvedValues {
        let mut values = ResolvedValues::default();
        values.files = files.iter().map(|&(name, text)| (name.into(), text.into())).collect();
        values
    }

    #[test]
    fn files_change_together() {
        let parent = tempfile::tempdir().unwrap();
        let directory = ValueDirectory { path: parent.path().join("values"), ..Default::default() };
        let [old, new] = ["1", "2"].map(|text| values(&[("a", text), ("tls/b/key", text)]));
        directory.write(&old).unwrap();
        let old_file = directory.files().join("a").canonicalize().unwrap();

        // This write fails after its first file.
        assert!(directory.write(&values(&[("a", "2"), ("a/b", "2")])).is_err());
        assert!(directory.has_contents(&old));

        directory.write(&new).unwrap();
        assert!(!directory.has_contents(&old) && old_file.exists());
        directory.remove_old_generations();
        assert!(directory.has_contents(&new) && !old_file.exists());
        assert_eq!(fs::read_dir(directory.files()).unwrap().count(), 4);
    }

    #[test]
    fn replaced_directory_is_refused() {
        let [parent, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let directory = ValueDirectory { path: parent.path().join("values"), ..Default::default() };
        symlink(other.path(), directory.path()).unwrap();
        assert!(directory.write(&values(&[("a", "1")])).is_err());
        assert_eq!(fs::read_dir(other.path()).unwrap().count(), 0);
    }
}
