//! A daemon's data directory, which holds its store, instances, logs and socket.

use std::env;
use std::fs::{self, DirBuilder, File, Metadata, Permissions};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use synod_client::AdminClient;
use synod_crypto::AccessToken;
use synod_operation::{Failure, FailureKind};
use synod_sys::user;

/// The directory of one daemon. Independent directories are independent daemons.
#[derive(Clone, Debug)]
pub struct DataDir {
    path: PathBuf,
    remote: Option<Arc<RemoteContext>>,
}

/// The cluster that `--context` selects instead of a local daemon.
#[derive(Debug)]
struct RemoteContext {
    client: AdminClient,
    images: PathBuf,
}

impl DataDir {
    /// Returns the given directory, or `$XDG_STATE_HOME/synod`, or `~/.local/state/synod`.
    pub fn resolve(given: Option<PathBuf>) -> Result<Self> {
        let path = match given {
            Some(path) => path,
            None => default_dir()?,
        };
        let path = std::path::absolute(&path)
            .with_context(|| format!("cannot make {} absolute", path.display()))?;
        Ok(Self { path, remote: None })
    }

    /// Creates the subdirectory for commands that use the cluster of `token`. No daemon runs there,
    /// so they cannot mistake local apps for the cluster's. Only the images are shared.
    pub fn for_cluster(&self, token: AccessToken) -> Result<Self> {
        let path = self.path.join("contexts").join(synod_base::hex(&token.ca_digest[..8]));
        let client = AdminClient::remote(token, path.join("servers"))?;
        let remote = Some(Arc::new(RemoteContext { client, images: self.images() }));
        let directory = Self { path, remote };
        self.create()?;
        directory.create()?;
        Ok(directory)
    }

    /// Returns whether this came from [`Self::for_cluster`].
    #[must_use]
    pub fn is_remote(&self) -> bool {
        self.remote.is_some()
    }

    /// Fails with `--context`, because `action` works on this machine's files or processes.
    pub fn require_local(&self, action: &str) -> Result<(), Failure> {
        if !self.is_remote() {
            return Ok(());
        }
        let message = format!(
            "{action} does not work on a remote cluster; run it on a server, or add `--context \
             local` to use this machine"
        );
        Err(Failure::new(FailureKind::Usage, message))
    }

    /// Returns a client for this directory's daemon, or for its remote cluster.
    #[must_use]
    pub fn client(&self) -> AdminClient {
        match &self.remote {
            Some(remote) => remote.client.clone(),
            None => AdminClient::new(&self.socket()),
        }
    }

    /// Creates the directory, accessible only to this user.
    pub fn create(&self) -> Result<()> {
        self.check_ownership()?;
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.path)
            .with_context(|| format!("cannot create the data directory {}", self.path.display()))?;
        fs::set_permissions(&self.path, Permissions::from_mode(0o700))
            .with_context(|| format!("cannot restrict {} to its owner", self.path.display()))
    }

    /// Rejects a directory that another user owns or has symlinked into the path. Its content would
    /// run with this user's privileges.
    fn check_ownership(&self) -> Result<(), Failure> {
        for path in self.path.ancestors() {
            // A missing path has no owner to check.
            let Ok(metadata) = fs::symlink_metadata(path) else { continue };
            if metadata.is_symlink() && !is_trusted(&metadata) {
                return Err(wrong_owner(path, &metadata));
            }
            let others_may_replace = metadata.mode() & 0o1002 == 0o002;
            if metadata.is_dir() && path != self.path && others_may_replace {
                let (directory, parent) = (self.path.display(), path.display());
                tracing::warn!(%directory, %parent, "the parent is world-writable, so any user can replace the data directory");
            }
        }
        match fs::metadata(&self.path) {
            Ok(metadata) if !is_trusted(&metadata) => Err(wrong_owner(&self.path, &metadata)),
            _ => Ok(()),
        }
    }

    /// Reads a security-sensitive file. Returns `None` if it is missing, and fails if another user
    /// owns it.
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

    /// Rejects an etcd data directory, where a member would start empty although clients expect the
    /// old data.
    pub fn reject_etcd_data(&self) -> Result<(), Failure> {
        if !self.path.join("member/wal").exists() || self.store().exists() {
            return Ok(());
        }
        let message = format!(
            "{} holds the data of etcd, which only etcd can read; nothing was started. Specify \
             an empty directory with --data-dir, and copy the data with `synod migrate` while \
             etcd is running",
            self.path.display()
        );
        Err(Failure::new(FailureKind::Conflict, message))
    }

    /// Rejects a directory with data of the other consensus protocol, where the store would start
    /// empty.
    pub fn reject_other_consensus(&self, is_pbft: bool) -> Result<(), Failure> {
        let (other, content, hint) = match is_pbft {
            true => (self.store(), "a Raft store", "specify an empty directory with --data-dir"),
            false => (
                self.pbft(),
                "a PBFT member's data",
                "start it with `synod server --consensus pbft`",
            ),
        };
        if !other.exists() {
            return Ok(());
        }
        let message =
            format!("{} holds {content}; nothing was started; {hint}", self.path.display());
        Err(Failure::new(FailureKind::Conflict, message))
    }

    /// Returns the PBFT member's directory. It is separate from the Raft store's, because their
    /// files look alike.
    pub fn pbft(&self) -> PathBuf {
        self.path.join("pbft")
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns all ports of `range`, starting at an offset derived from the path. This avoids
    /// taking the port of another directory whose daemon is stopped.
    pub fn candidate_ports(&self, range: Range<u16>) -> impl Iterator<Item = u16> + use<> {
        let mut hasher = DefaultHasher::new();
        self.path().hash(&mut hasher);
        let first = usize::try_from(hasher.finish() % range.len() as u64).unwrap_or_default();
        range.clone().cycle().skip(first).take(range.len())
    }

    pub fn store(&self) -> PathBuf {
        self.path.join("store")
    }

    /// Returns the path of the `--force-new-cluster` report. While it exists, the flag has no
    /// effect.
    pub fn force_report(&self) -> PathBuf {
        self.store().join("forced.txt")
    }

    /// Returns the directory for this node's spans, SDK logs, metrics and events.
    pub fn telemetry(&self) -> PathBuf {
        self.path.join("telemetry")
    }

    /// Returns the directory of the local cluster with `size` members.
    pub fn members(&self, size: u8) -> PathBuf {
        self.path.join(format!("members-{size}"))
    }

    /// Returns the file that selects a store other than the embedded one.
    pub(crate) fn store_choice(&self) -> PathBuf {
        self.path.join("store.url")
    }

    /// Returns the file that caches the external store's members.
    pub(crate) fn store_members(&self) -> PathBuf {
        self.path.join("store.members")
    }

    /// Returns the file with this machine's node name in a shared store.
    pub fn node(&self) -> PathBuf {
        self.path.join("node")
    }

    /// Returns the file with the name of this directory's cluster member.
    pub fn member_name(&self) -> PathBuf {
        self.path().join("member-name")
    }

    /// Returns the directory of the image store.
    pub fn images(&self) -> PathBuf {
        self.remote
            .as_ref()
            .map_or_else(|| self.path.join("images"), |remote| remote.images.clone())
    }

    pub fn socket(&self) -> PathBuf {
        self.path.join("api.sock")
    }

    pub fn daemon_log(&self) -> PathBuf {
        self.path.join("daemon.log")
    }

    /// Returns the lock file that the running daemon holds.
    pub fn lock(&self) -> PathBuf {
        self.path.join("daemon.lock")
    }

    /// Returns the lock file that `synod daemon restart` holds between two daemons.
    pub fn restart_lock(&self) -> PathBuf {
        self.path.join("restart.lock")
    }

    /// Returns the file from which a crashed daemon is restarted.
    pub fn restart_file(&self) -> PathBuf {
        self.path.join("succession.json")
    }

    /// Returns the directory of build records.
    pub fn builds(&self) -> PathBuf {
        self.path.join("builds")
    }

    /// Returns the file with the TCP listener's bearer token.
    pub fn token(&self) -> PathBuf {
        self.path.join("api.token")
    }
}

/// Returns whether the owner is this user or root, which has full access anyway.
fn is_trusted(metadata: &Metadata) -> bool {
    [0, user::id()].contains(&metadata.uid())
}

fn wrong_owner(path: &Path, metadata: &Metadata) -> Failure {
    let path = path.display();
    let message = format!(
        "{path} belongs to user {}, and was not used; run the command as that user, specify \
         another directory with --data-dir, or make this one yours with `chown -hR {} {path}`, if \
         you trust its content",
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
    bail!("neither XDG_STATE_HOME nor HOME is set; specify a directory with --data-dir");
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
        let create = |name: &str| DataDir { path: path(name), remote: None }.create();
        create("own/data").expect("it is ours");
        create("own/data").expect("and stays ours");
        symlink(path("own"), path("link")).expect("a link");
        create("link/data").expect("our own links may lead anywhere");
        fs::create_dir(path("theirs")).expect("a directory");
        fs::write(path("store.url"), "etcd://127.0.0.1:1").expect("a file");
        if user::id() != 0 {
            // Only root can change a file's owner, or use other users' directories.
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
