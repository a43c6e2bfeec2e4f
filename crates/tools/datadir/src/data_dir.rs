//! Where one daemon keeps everything it has: its store, instances, logs and socket.

use std::env;
use std::fs::{self, DirBuilder, File, Metadata, Permissions};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use synod_operation::{Failure, FailureKind};
use synod_sys::user;

/// The directory of one daemon. Independent directories are independent daemons.
#[derive(Clone, Debug)]
pub struct DataDir(PathBuf);

impl DataDir {
    /// The given directory, or `$XDG_STATE_HOME/synod`, or `~/.local/state/synod`.
    pub fn resolve(given: Option<PathBuf>) -> Result<Self> {
        let path = match given {
            Some(path) => path,
            None => default_dir()?,
        };
        let path = std::path::absolute(&path)
            .with_context(|| format!("cannot make {} absolute", path.display()))?;
        Ok(Self(path))
    }

    /// Makes the directory, readable by this user alone.
    pub fn create(&self) -> Result<()> {
        self.check_ownership()?;
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.0)
            .with_context(|| format!("cannot make the data directory {}", self.0.display()))?;
        fs::set_permissions(&self.0, Permissions::from_mode(0o700))
            .with_context(|| format!("cannot restrict {} to its owner", self.0.display()))
    }

    /// Refuses a directory that another user has made, or has led here. What lies there would have its way
    /// with this user's rights.
    fn check_ownership(&self) -> Result<(), Failure> {
        for path in self.0.ancestors() {
            // What is not there yet is nobody's.
            let Ok(metadata) = fs::symlink_metadata(path) else { continue };
            if metadata.is_symlink() && !is_trusted(&metadata) {
                return Err(wrong_owner(path, &metadata));
            }
            let others_may_replace = metadata.mode() & 0o1002 == 0o002;
            if metadata.is_dir() && path != self.0 && others_may_replace {
                let (directory, parent) = (self.0.display(), path.display());
                tracing::warn!(%directory, %parent, "any user may put another directory in its place");
            }
        }
        match fs::metadata(&self.0) {
            Ok(metadata) if !is_trusted(&metadata) => Err(wrong_owner(&self.0, &metadata)),
            _ => Ok(()),
        }
    }

    /// Reads a file of the directory whose word counts, if it is there and nobody else has written it.
    pub fn read_trusted(path: &Path) -> Result<Option<String>> {
        let context = || format!("cannot read {}", path.display());
        let mut file = match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file.with_context(context)?,
        };
        let metadata = file.metadata().with_context(context)?;
        if !is_trusted(&metadata) {
            return Err(wrong_owner(path, &metadata).into());
        }
        let mut text = String::new();
        file.read_to_string(&mut text).with_context(context)?;
        Ok(Some(text))
    }

    /// Refuses a directory of etcd: a member would begin there with nothing, beside data that its
    /// clients expect.
    pub fn reject_etcd_data(&self) -> Result<(), Failure> {
        if !self.0.join("member/wal").exists() || self.store().exists() {
            return Ok(());
        }
        let message = format!(
            "{} holds the data of etcd, which only etcd can read; nothing was started. Name an empty \
             directory with --data-dir, and take the content along with `synod migrate`, for which \
             etcd has to run",
            self.0.display()
        );
        Err(Failure::new(FailureKind::Conflict, message))
    }

    /// Refuses a directory with the data of the other protocol: a store would begin there with nothing.
    pub fn reject_other_consensus(&self, is_pbft: bool) -> Result<(), Failure> {
        let (other, content, hint) = match is_pbft {
            true => (self.store(), "a Raft store", "name an empty directory with --data-dir"),
            false => (
                self.pbft(),
                "a PBFT member's data",
                "start it with `synod server --consensus pbft`",
            ),
        };
        if !other.exists() {
            return Ok(());
        }
        let message = format!("{} holds {content}; nothing was started; {hint}", self.0.display());
        Err(Failure::new(FailureKind::Conflict, message))
    }

    /// The files of a PBFT member. They are apart from a Raft store's, which they resemble.
    pub fn pbft(&self) -> PathBuf {
        self.0.join("pbft")
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Where its first daemon looks for a port. Another directory's may stand still, and want its own again.
    pub fn candidate_ports(&self, range: Range<u16>) -> impl Iterator<Item = u16> + use<> {
        let mut hasher = DefaultHasher::new();
        self.path().hash(&mut hasher);
        let first = usize::try_from(hasher.finish() % range.len() as u64).unwrap_or_default();
        range.clone().cycle().skip(first).take(range.len())
    }

    pub fn store(&self) -> PathBuf {
        self.0.join("store")
    }

    /// The report of `--force-new-cluster`. While it exists, the flag has no effect.
    pub fn force_report(&self) -> PathBuf {
        self.store().join("forced.txt")
    }

    /// Spans, logs of SDKs, metrics and events of this node.
    pub fn telemetry(&self) -> PathBuf {
        self.0.join("telemetry")
    }

    /// The members of a cluster of this size on this machine.
    pub fn members(&self, size: u8) -> PathBuf {
        self.0.join(format!("members-{size}"))
    }

    /// Names the store that is used in the place of the daemon's own.
    pub(crate) fn store_choice(&self) -> PathBuf {
        self.0.join("store.url")
    }

    /// What the daemon has learned of that store's members.
    pub(crate) fn store_members(&self) -> PathBuf {
        self.0.join("store.members")
    }

    /// What this machine is called in a store that others may use, too.
    pub fn node(&self) -> PathBuf {
        self.0.join("node")
    }

    /// What the member of a cluster is called whose data lies here.
    pub fn member_name(&self) -> PathBuf {
        self.path().join("member-name")
    }

    pub fn socket(&self) -> PathBuf {
        self.0.join("api.sock")
    }

    /// What the daemon itself prints.
    pub fn daemon_log(&self) -> PathBuf {
        self.0.join("daemon.log")
    }

    /// Held by the running daemon.
    pub fn lock(&self) -> PathBuf {
        self.0.join("daemon.lock")
    }

    /// What `synod daemon restart` holds from the end of one daemon to the start of the next.
    pub fn restart_lock(&self) -> PathBuf {
        self.0.join("restart.lock")
    }

    /// How the next daemon is started, should this one die.
    pub fn restart_file(&self) -> PathBuf {
        self.0.join("succession.json")
    }

    /// What was built from what.
    pub fn builds(&self) -> PathBuf {
        self.0.join("builds")
    }

    /// The TCP listener's bearer token.
    pub fn token(&self) -> PathBuf {
        self.0.join("api.token")
    }
}

/// Whether it is of this user, or of root, who may do anything anyway.
fn is_trusted(metadata: &Metadata) -> bool {
    [0, user::id()].contains(&metadata.uid())
}

fn wrong_owner(path: &Path, metadata: &Metadata) -> Failure {
    let path = path.display();
    let message = format!(
        "{path} belongs to user {}, and was not used; run the command as that user, name another \
         directory with --data-dir, or make this one yours with `chown -hR {} {path}`, if you know what is in it",
        metadata.uid(),
        user::id()
    );
    Failure::new(FailureKind::Denied, message)
}

fn default_dir() -> Result<PathBuf> {
    let non_empty = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    if let Some(state) = non_empty("XDG_STATE_HOME") {
        return Ok(state.join("synod"));
    }
    if let Some(home) = non_empty("HOME") {
        return Ok(home.join(".local/state/synod"));
    }
    bail!("neither XDG_STATE_HOME nor HOME is set; name a directory with --data-dir");
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{lchown, symlink};

    use super::*;

    const OTHER_UID: u32 = 12_345;

    #[test]
    fn rejects_paths_of_other_users() {
        let home = tempfile::tempdir().expect("a temporary directory");
        let path = |name: &str| home.path().join(name);
        let create = |name: &str| DataDir(path(name)).create();
        create("own/data").expect("it is ours");
        create("own/data").expect("and stays ours");
        symlink(path("own"), path("link")).expect("a link");
        create("link/data").expect("our own links may lead anywhere");
        fs::create_dir(path("theirs")).expect("a directory");
        fs::write(path("store.url"), "etcd://127.0.0.1:1").expect("a file");
        if user::id() != 0 {
            // Only root can give something away, and only root could use what others have.
            return;
        }
        for name in ["link", "theirs", "store.url"] {
            lchown(path(name), Some(OTHER_UID), None).expect("root may do so");
        }
        for name in ["link/data", "link/new", "theirs"] {
            let error = create(name).expect_err(name).to_string();
            assert!(error.contains("belongs to user 12345"), "{error}");
        }
        assert!(!path("own/new").exists(), "nothing was made behind the link");
        DataDir::read_trusted(&path("store.url")).expect_err("it is theirs");
    }
}
