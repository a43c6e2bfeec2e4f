//! Containers, artifacts and resource limits.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use crate::Template;

/// The settings of a service that runs under an OCI runtime.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Container {
    /// `None` for a sandbox, whose root is the host's, read-only.
    pub image: Option<Image>,
    /// Replaces the image's entry point and clears its command. The service's `run` is the command.
    pub entrypoint: Option<Vec<Template>>,
    /// Replaces the image's working directory.
    pub workdir: Option<String>,
    pub mounts: Vec<Mount>,
    pub network: NetworkMode,
    /// The host name; `None` for the instance's id.
    pub hostname: Option<String>,
    /// Further names under which the app's containers reach this service.
    pub aliases: Vec<String>,
    /// Further entries of `/etc/hosts`. A value is an IP address, or `host` for this machine,
    /// which also opens the machine's loopback ports to the container.
    pub hosts: BTreeMap<String, String>,
    /// Capability names without `CAP_`, or `ALL`.
    pub cap_add: Vec<String>,
    pub cap_drop: Vec<String>,
    /// Whether the root file system is read-only.
    pub read_only: bool,
    /// Whether the program itself is process 1, as s6 requires.
    pub without_init: bool,
    /// Whether to omit the injected variables that do not start with `SYNOD_`, such as `PORT`.
    pub without_discovery_env: bool,
    /// The size of `/dev/shm` in bytes; `None` for 64 MiB.
    pub shm_size: Option<u64>,
    /// Soft and hard limits by name, such as `nofile`. -1 means unlimited.
    pub ulimits: BTreeMap<String, (i64, i64)>,
    /// Whether the app is in the mesh, so that the data plane decides each outgoing connection.
    pub meshed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    pub source: ImageSource,
    /// Such as `linux/amd64`; `None` for this machine's.
    pub platform: Option<String>,
    /// Whether the image's health check is the readiness probe, because the manifest sets none.
    pub inherits_health: bool,
    /// Whether the image's stop signal applies, because the manifest sets none.
    pub inherits_stop_signal: bool,
    /// Set if a cluster's nodes pull the image from its registry, and `synod up` does not upload it.
    pub node_pull: Option<NodePull>,
    /// The digest of the image's manifest. `synod up` sets it, and an apply requires it.
    pub digest: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodePull {
    /// The secret that holds `USER:PASSWORD` for the registry.
    pub login: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageSource {
    /// The absolute path of a `docker save` or OCI archive.
    Archive(PathBuf),
    Dockerfile(DockerfileBuild),
    /// The absolute path of an OCI layout, and the tag to take from it.
    Layout {
        path: PathBuf,
        tag: Option<String>,
    },
    /// A name in the local image store or in a registry, such as `postgres:17`.
    Reference(String),
}

impl fmt::Display for ImageSource {
    /// Writes the manifest's `image`, or the tag or Dockerfile of a build.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Archive(path) => write!(f, "archive:{}", path.display()),
            Self::Dockerfile(build) => match (&build.tag, &build.dockerfile) {
                (Some(tag), _) => f.write_str(tag),
                (None, Dockerfile::Inline(_)) => f.write_str("inline Dockerfile"),
                (None, Dockerfile::Path(path)) => write!(f, "{}", path.display()),
            },
            Self::Layout { path, tag: None } => write!(f, "oci:{}", path.display()),
            Self::Layout { path, tag: Some(tag) } => write!(f, "oci:{}:{tag}", path.display()),
            Self::Reference(name) => f.write_str(name),
        }
    }
}

/// An image that docker, podman or buildah builds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DockerfileBuild {
    /// An absolute path.
    pub context: PathBuf,
    pub dockerfile: Dockerfile,
    pub target: Option<String>,
    pub args: BTreeMap<String, Template>,
    /// A name for the result, which other services may use as their `image`.
    pub tag: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Dockerfile {
    Inline(String),
    /// An absolute path.
    Path(PathBuf),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    pub source: MountSource,
    /// The absolute path in the container.
    pub target: String,
    pub read_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MountSource {
    /// A volume without a name, which belongs to the service's slot and the target.
    Anonymous,
    /// An absolute path on the host.
    Bind(PathBuf),
    /// One of the service's `files`.
    File(String),
    Tmpfs {
        size: Option<u64>,
    },
    /// A named volume of the app. Unless it is `shared`, one instance at a time can write to it.
    Volume {
        name: String,
        shared: bool,
    },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NetworkMode {
    /// The host's network namespace. Ports behave as those of a plain process.
    Host,
    /// A namespace with only loopback.
    None,
    /// A namespace that reaches the app's services by name, and the outside.
    #[default]
    Private,
}

/// A directory that is packed and stored by digest. Instances run in the stored copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Artifact {
    /// An absolute path.
    pub path: PathBuf,
    /// The digest of the packed directory. `synod up` sets it, and an apply requires it.
    pub digest: Option<String>,
}

/// The limits of one instance. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Resources {
    /// In bytes.
    pub memory: Option<u64>,
    /// In thousandths of a core.
    pub cpu_millis: Option<u32>,
    /// The number of processes and threads.
    pub pids: Option<u32>,
}
