//! The container that a shim runs.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use synod_netns::NetworkSpec;

/// The directories that every sandbox hides, each with the mode of its empty replacement.
pub const HIDDEN_DIRECTORIES: [(&str, &str); 5] =
    [("/home", "755"), ("/root", "755"), ("/run", "755"), ("/tmp", "1777"), ("/var/tmp", "1777")];

/// A container's settings, beyond the command and environment of a plain process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerSpec {
    /// The path of crun or runc, from [`find_runtime`](crate::find_runtime).
    pub runtime: PathBuf,
    pub root: ContainerRoot,
    /// In any order.
    pub mounts: Vec<ContainerMount>,
    pub network: ContainerNetwork,
    pub hostname: String,
    /// Further entries of `/etc/hosts`. A private network has its own.
    pub hosts: BTreeMap<String, String>,
    pub cap_add: Vec<String>,
    pub cap_drop: Vec<String>,
    pub read_only: bool,
    pub without_init: bool,
    pub shm_size: Option<u64>,
    pub ulimits: BTreeMap<String, (i64, i64)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContainerRoot {
    /// A stored image, and the manifest's replacements for its settings.
    Image {
        /// The directory of the image store.
        store: PathBuf,
        digest: String,
        entrypoint: Option<Vec<String>>,
        user: Option<String>,
        workdir: Option<String>,
    },
    /// The host's root, read-only.
    Sandbox {
        /// Directories to hide besides [`HIDDEN_DIRECTORIES`]. Mounts at or below them stay visible.
        hidden: Vec<PathBuf>,
        /// If set, the unix sockets of other processes are refused, except at or below these paths.
        /// An older kernel ignores this.
        #[serde(default)]
        allowed_sockets: Option<Vec<PathBuf>>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerMount {
    pub kind: MountKind,
    /// The absolute path in the container.
    pub target: PathBuf,
    pub read_only: bool,
}

/// The source of a mount. A path must exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountKind {
    Bind(PathBuf),
    /// A directory that is given to the image's user while it is empty.
    Data(PathBuf),
    Tmpfs {
        size: Option<u64>,
    },
    /// A directory that gets the image's files and owner while it is empty. They are staged in a
    /// sibling with the suffix `.seed`.
    Volume(PathBuf),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContainerNetwork {
    Host,
    None,
    Private(NetworkSpec),
}
