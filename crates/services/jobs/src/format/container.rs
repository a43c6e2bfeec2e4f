//! The serialization of containers, artifacts and resource limits.

use std::collections::BTreeMap;
use std::path::PathBuf;

use synod_spec::{
    Artifact, Container, Dockerfile, DockerfileBuild, Image, ImageSource, Mount, MountSource,
    NetworkMode, Resources, Template,
};

use super::{fields, variants, words};

fields!(Container {
    network: NetworkMode,
} optional {
    image: Option<Image>,
    entrypoint: Option<Vec<Template>>,
    workdir: Option<String>,
    mounts: Vec<Mount>,
    hostname: Option<String>,
    aliases: Vec<String>,
    hosts: BTreeMap<String, String>,
    cap_add: Vec<String>,
    cap_drop: Vec<String>,
    read_only: bool,
    without_init: bool,
    without_discovery_env: bool,
    shm_size: Option<u64>,
    ulimits: BTreeMap<String, (i64, i64)>,
});

words!(NetworkMode {
    Host = "host",
    None = "none",
    Private = "private",
});

fields!(Image {
    source: ImageSource,
    digest: Option<String>,
} optional {
    platform: Option<String>,
    inherits_health: bool,
    inherits_stop_signal: bool,
});

variants!(ImageSource {
    Archive(path: PathBuf),
    Dockerfile(build: DockerfileBuild),
    Layout { path: PathBuf, tag: Option<String> },
    Reference(name: String),
});

fields!(DockerfileBuild {
    context: PathBuf,
    dockerfile: Dockerfile,
} optional {
    target: Option<String>,
    args: BTreeMap<String, Template>,
    tag: Option<String>,
});

variants!(Dockerfile { Inline(text: String), Path(path: PathBuf) });

fields!(Mount { source: MountSource, target: String } optional { read_only: bool });

variants!(MountSource {
    Anonymous,
    Bind(path: PathBuf),
    File(name: String),
    Tmpfs { size: Option<u64> },
    Volume { name: String, shared: bool },
});

fields!(Artifact { path: PathBuf, digest: Option<String> });

fields!(Resources {} optional {
    memory: Option<u64>,
    cpu_millis: Option<u32>,
    pids: Option<u32>,
});
