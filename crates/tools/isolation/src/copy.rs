//! A private copy of an app's `data` directories.
//!
//! The copy mirrors absolute paths. `/srv/db` is saved once as `original/srv/db`, and each run works
//! on `data/srv/db`. The target of a link is copied in the same way, and the link is redirected.

mod persistent;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use synod_operation::{Failure, FailureKind};
use synod_spec::{App, TemplateSegment};
use synod_sys::directory_lock::DirectoryLock;
use tempfile::TempDir;

use crate::{is_allowed, resolve};

const ORIGINAL_DIR: &str = "original";
const WORKING_COPY_DIR: &str = "data";
const LINK_HINT: &str = "if a link in `data` leads there, --allow LINK keeps its real target";

/// Creates a directory for a [`DataCopy`] that only this user can enter.
pub fn temporary_directory(prefix: &str) -> Result<TempDir> {
    let parent = resolve(&std::path::absolute(std::env::temp_dir())?);
    let private = Permissions::from_mode(0o700);
    let dir = tempfile::Builder::new().prefix(prefix).permissions(private).tempdir_in(&parent);
    dir.with_context(|| {
        format!("cannot create a directory in {}; set TMPDIR to another one", parent.display())
    })
}

pub struct DataCopy {
    base: PathBuf,
    /// The real directories as the manifest names them, and the services that use each.
    owners: BTreeMap<PathBuf, BTreeSet<String>>,
    /// The resolved paths that have been saved, including the targets of links.
    saved_paths: BTreeSet<PathBuf>,
    has_other_users: bool,
}

impl DataCopy {
    /// Plans a copy below `base` of all `data` outside `daemon_dir`.
    pub fn new(base: &Path, app: &App, daemon_dir: &Path) -> Self {
        let mut owners = BTreeMap::<_, BTreeSet<_>>::new();
        for service in app.services.values() {
            for directory in service.directories().filter(|dir| !dir.starts_with(daemon_dir)) {
                owners.entry(directory).or_default().insert(service.name.clone());
            }
        }
        // Under root, a program can switch users by itself, without `user` in the manifest.
        let has_other_users = synod_sys::user::id() == 0;
        Self { base: base.to_owned(), owners, saved_paths: BTreeSet::new(), has_other_users }
    }

    /// Points the `data` of the app's services at the copy.
    pub fn redirect(&self, app: &mut App) {
        for service in app.services.values_mut() {
            let is_copied = service.directories().any(|dir| self.owners.contains_key(&dir));
            // The path is absolute, so it starts with a literal.
            let first = service.data.as_mut().and_then(|data| data.segments.first_mut());
            if is_copied && let Some(TemplateSegment::Literal(path)) = first {
                path.insert_str(0, &self.base.join(WORKING_COPY_DIR).to_string_lossy());
            }
        }
    }

    /// Returns whether services may run as other users than the current one.
    pub fn has_other_users(&self) -> bool {
        self.has_other_users
    }

    /// Returns the resolved real directories. Some may not exist.
    pub fn directories(&self) -> BTreeSet<PathBuf> {
        self.owners.keys().map(|directory| resolve(directory)).collect()
    }

    /// Returns each saved real path with its working copy, parents first.
    pub fn copies(&self) -> impl Iterator<Item = (&Path, PathBuf)> {
        self.saved_paths
            .iter()
            .map(|real| (real.as_path(), self.mirror_path(WORKING_COPY_DIR, real)))
    }

    /// Returns the services whose `data` is one of these resolved directories.
    pub fn services(&self, directories: &[PathBuf]) -> BTreeSet<String> {
        let owners = self.owners.iter().filter(|(dir, _)| directories.contains(&resolve(dir)));
        owners.flat_map(|(_, services)| services).cloned().collect()
    }

    /// Locks each real directory once. Returns the locks, and the directories that are in use.
    pub fn lock(&self) -> Result<(Vec<DirectoryLock>, Vec<PathBuf>)> {
        let (mut locks, mut busy) = (Vec::new(), Vec::new());
        for directory in self.directories().into_iter().filter(|dir| dir.is_dir()) {
            let lock = DirectoryLock::acquire(&directory);
            match lock.with_context(|| format!("cannot lock {}", directory.display()))? {
                Some(lock) => locks.push(lock),
                None => busy.push(directory),
            }
        }
        Ok((locks, busy))
    }

    /// Saves all directories as of one moment. If some are in use, saves nothing and returns those.
    /// Links in `allow_list` (the values of `--allow`) keep their real target.
    pub fn save(&mut self, allow_list: &[String]) -> Result<Vec<PathBuf>> {
        let (_locks, busy) = self.lock()?;
        if !busy.is_empty() {
            return Ok(busy);
        }
        let (mut pending, mut links) = (self.directories(), BTreeMap::new());
        while let Some(real) = pending.pop_first() {
            // Skip paths that are saved already, and sockets and missing targets, whose links then
            // dangle in the copy.
            if self.is_saved(&real) || !(real.is_dir() || real.is_file()) {
                continue;
            }
            let found = escaping_links(&real);
            for (link, target) in
                found.with_context(|| format!("cannot read {} ({LINK_HINT})", real.display()))?
            {
                let target = if self.should_copy_target(&link, &target, allow_list)? {
                    pending.insert(target.clone());
                    self.mirror_path(WORKING_COPY_DIR, &target)
                } else {
                    target
                };
                links.insert(self.mirror_path(ORIGINAL_DIR, &link), target);
            }
            self.saved_paths.retain(|saved| !saved.starts_with(&real));
            self.saved_paths.insert(real);
        }
        DirBuilder::new().mode(0o700).create(self.base.join(ORIGINAL_DIR))?;
        self.saved_paths
            .iter()
            .try_for_each(|real| copy(real, &self.mirror_path(ORIGINAL_DIR, real)))?;
        for (link, target) in links {
            fs::remove_file(&link)
                .and_then(|()| symlink(target, &link))
                .with_context(|| format!("cannot redirect the link {}", link.display()))?;
        }
        Ok(Vec::new())
    }

    /// Replaces the working copy with the saved one, or with an empty one if none was saved.
    pub fn reset(&self) -> Result<()> {
        let (original, data) = (self.base.join(ORIGINAL_DIR), self.base.join(WORKING_COPY_DIR));
        if data.exists() {
            synod_images::remove_tree(&data)
                .with_context(|| format!("cannot remove {}", data.display()))?;
        }
        DirBuilder::new().mode(0o700).create(&data)?;
        if original.is_dir() {
            copy(&original, &data)?;
        }
        self.expose()
    }

    /// Makes the working copy reachable by the manifest's paths, and for the services' users.
    fn expose(&self) -> Result<()> {
        // The manifest may name a directory through a link.
        for manifest_path in self.owners.keys() {
            let (alias, target) = (
                self.mirror_path(WORKING_COPY_DIR, manifest_path),
                self.mirror_path(WORKING_COPY_DIR, &resolve(manifest_path)),
            );
            if target.exists() && !alias.exists() {
                alias.parent().map_or(Ok(()), fs::create_dir_all)?;
                symlink(target, alias)?;
            }
        }
        if self.has_other_users {
            self.mirror_permissions().context("cannot set the permissions of the copied data")?;
        }
        Ok(())
    }

    /// Makes the working copy accessible to exactly the users who can access the real data.
    fn mirror_permissions(&self) -> std::io::Result<()> {
        let parents = self.saved_paths.iter().flat_map(|real| real.ancestors().skip(1));
        let parents = parents.filter(|parent| parent.exists());
        // Deepest first: no user can enter before everything below is restricted.
        for parent in parents.chain([Path::new("/")]).collect::<BTreeSet<_>>().into_iter().rev() {
            let (real, mirror) =
                (fs::metadata(parent)?, self.mirror_path(WORKING_COPY_DIR, parent));
            fs::set_permissions(&mirror, Permissions::from_mode(real.mode() & 0o711))?;
            chown(&mirror, Some(real.uid()), Some(real.gid()))?;
        }
        fs::set_permissions(&self.base, Permissions::from_mode(0o711))
    }

    /// Returns whether the link should be redirected to a copy of its target.
    fn should_copy_target(
        &self,
        link: &Path,
        target: &Path,
        allow_list: &[String],
    ) -> Result<bool> {
        let kind = fs::metadata(target).map(|metadata| metadata.file_type()).ok();
        if self.directories().iter().any(|dir| target.starts_with(dir)) {
            return Ok(true);
        }
        if is_allowed(link, allow_list) || kind.is_some_and(|kind| kind.is_char_device()) {
            return Ok(false);
        }
        if self.base.starts_with(target) || kind.is_some_and(|kind| kind.is_block_device()) {
            let (link, target) = (link.display(), target.display());
            let message = format!(
                "{link} is a link to {target}, which cannot be copied; nothing was started. Remove \
                 the link, or let the app use the real target with --allow {link}"
            );
            return Err(Failure::new(FailureKind::Denied, message).into());
        }
        Ok(true)
    }

    fn is_saved(&self, real: &Path) -> bool {
        real.ancestors().any(|path| self.saved_paths.contains(path))
    }

    fn mirror_path(&self, subdir: &str, real: &Path) -> PathBuf {
        self.base.join(subdir).join(real.strip_prefix("/").unwrap_or(real))
    }
}

/// Returns the links below `root` that are absolute or contain `..`, with their resolved targets.
fn escaping_links(root: &Path) -> std::io::Result<Vec<(PathBuf, PathBuf)>> {
    let mut links = Vec::new();
    let mut pending = Vec::from_iter(root.is_dir().then(|| root.to_owned()));
    while let Some(dir) = pending.pop() {
        for entry in fs::read_dir(&dir)? {
            let entry = entry?;
            let kind = entry.file_type()?;
            if kind.is_dir() {
                pending.push(entry.path());
            } else if kind.is_symlink() {
                let target = fs::read_link(entry.path())?;
                let escapes = |part| matches!(part, Component::RootDir | Component::ParentDir);
                // Leave these links alone: their targets depend on the process that opens them.
                let is_per_process = ["/proc", "/dev/fd", "/dev/stdout", "/dev/stderr"]
                    .iter()
                    .any(|path| target.starts_with(path));
                if target.components().any(escapes) && !is_per_process {
                    links.push((entry.path(), resolve(&dir.join(target))));
                }
            }
        }
    }
    Ok(links)
}

/// Copies a file or directory with its owners, times and holes.
fn copy(from: &Path, to: &Path) -> Result<()> {
    let parent = to.parent().expect("a copy is below its base");
    fs::create_dir_all(parent).with_context(|| format!("cannot create {}", parent.display()))?;
    let source = if from.is_dir() { from.join(".") } else { from.to_owned() };
    let copied = Command::new("cp").arg("-a").arg(source).arg(to).output();
    let copied = copied.context("cannot run cp")?;
    if copied.status.success() {
        return Ok(());
    }
    let (from, stderr) = (from.display(), String::from_utf8_lossy(&copied.stderr));
    let message = format!(
        "cannot copy {from}: {}; if the disk is full, set TMPDIR or the --data-dir of a test; {LINK_HINT}",
        stderr.trim()
    );
    Err(Failure::new(FailureKind::Failed, message).into())
}
