//! The `config.json` of an OCI runtime bundle (runtime specification 1.0.2).
//!
//! It sets no resources and no cgroup, because Synod manages those itself.

mod capabilities;
mod process;
mod seccomp;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use serde::Serialize;
use serde_json::{Value, json};

pub use self::capabilities::{DEFAULT_CAPABILITIES, capabilities};
pub use self::process::{ImageUser, UnknownUserError, command, environment};

const DEFAULT_SHM_BYTES: u64 = 64 << 20;
const MASKED_PATHS: &str = "/proc/acpi /proc/asound /proc/interrupts /proc/kcore /proc/keys \
    /proc/latency_stats /proc/sched_debug /proc/scsi /proc/timer_list /proc/timer_stats \
    /sys/devices/virtual/powercap /sys/firmware";
const READ_ONLY_PATHS: &str = "/proc/bus /proc/fs /proc/irq /proc/sys /proc/sysrq-trigger";

/// A container whose root is the bundle's directory `rootfs`.
#[derive(Clone, Debug, Default)]
pub struct Bundle {
    pub args: Vec<String>,
    /// Entries of the form `NAME=value`.
    pub environment: Vec<String>,
    pub workdir: PathBuf,
    pub user: ImageUser,
    pub umask: u32,
    /// Names without `CAP_`.
    pub capabilities: Vec<&'static str>,
    pub no_new_privileges: bool,
    /// The name, such as `nofile`, the soft limit and the hard limit.
    pub ulimits: Vec<(String, u64, u64)>,
    pub hostname: String,
    pub read_only: bool,
    pub shm_size: Option<u64>,
    /// In any order, except that the last mount at a destination replaces the others.
    pub mounts: Vec<BundleMount>,
    pub network: BundleNetwork,
    /// Whether the runtime runs in a user namespace.
    pub is_rootless: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum BundleNetwork {
    Host,
    /// The namespace at this path.
    Join(PathBuf),
    #[default]
    Loopback,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BundleMount {
    pub destination: String,
    r#type: &'static str,
    source: String,
    options: Vec<String>,
}

impl BundleMount {
    /// Mounts a new file system. Commas separate the options.
    pub fn new(kind: &'static str, destination: impl AsRef<Path>, options: &str) -> Self {
        Self {
            destination: destination.as_ref().display().to_string(),
            r#type: kind,
            source: kind.to_owned(),
            options: options.split(',').map(str::to_owned).collect(),
        }
    }

    pub fn bind(source: &Path, destination: impl AsRef<Path>, options: &str) -> Self {
        let mount = Self::new("bind", destination, &format!("rbind,rprivate,{options}"));
        Self { source: source.display().to_string(), ..mount }
    }
}

impl Bundle {
    #[must_use]
    pub fn to_json(&self) -> Value {
        let mut namespaces =
            Vec::from(["cgroup", "ipc", "mount", "pid", "uts"].map(|kind| json!({ "type": kind })));
        let mut sysctl = json!({});
        match &self.network {
            BundleNetwork::Host => {}
            BundleNetwork::Join(path) => {
                namespaces.push(json!({ "type": "network", "path": path.to_string_lossy() }));
            }
            BundleNetwork::Loopback => {
                namespaces.push(json!({ "type": "network" }));
                sysctl = json!({ "net.ipv4.ip_unprivileged_port_start": "0" });
            }
        }
        json!({
            "ociVersion": "1.0.2",
            "root": { "path": "rootfs", "readonly": self.read_only },
            "hostname": self.hostname,
            "process": self.process(),
            "mounts": self.all_mounts(),
            "linux": {
                "namespaces": namespaces,
                "sysctl": sysctl,
                "maskedPaths": Vec::from_iter(MASKED_PATHS.split(' ')),
                "readonlyPaths": Vec::from_iter(READ_ONLY_PATHS.split(' ')),
                "seccomp": seccomp::profile(&self.capabilities),
            },
        })
    }

    fn process(&self) -> Value {
        let names = Vec::from_iter(self.capabilities.iter().map(|name| format!("CAP_{name}")));
        let rlimits = self.ulimits.iter().map(|(name, soft, hard)| {
            json!({ "type": format!("RLIMIT_{}", name.to_uppercase()), "soft": soft, "hard": hard })
        });
        let ImageUser { uid, gid, groups, .. } = &self.user;
        json!({
            "args": self.args,
            "env": self.environment,
            "cwd": self.workdir.to_string_lossy(),
            "user": { "uid": uid, "gid": gid, "additionalGids": groups, "umask": self.umask },
            // Without an ambient set, a user other than root loses them on exec.
            "capabilities": { "bounding": names, "effective": names, "permitted": names },
            "noNewPrivileges": self.no_new_privileges,
            "rlimits": Vec::from_iter(rlimits),
        })
    }

    /// Returns the standard mounts and the container's own, parents first.
    fn all_mounts(&self) -> Vec<BundleMount> {
        let inert = |kind, destination, options: &str| {
            BundleMount::new(kind, destination, &format!("nosuid,noexec,nodev,{options}"))
        };
        let shm_size = self.shm_size.unwrap_or(DEFAULT_SHM_BYTES);
        let terminals = "nosuid,noexec,newinstance,ptmxmode=0666,mode=0620,gid=5";
        let mut mounts = vec![
            inert("proc", "/proc", "rw"),
            BundleMount::new("tmpfs", "/dev", "nosuid,mode=755,size=64m"),
            BundleMount::new("devpts", "/dev/pts", terminals),
            inert("tmpfs", "/dev/shm", &format!("mode=1777,size={shm_size}")),
            inert("mqueue", "/dev/mqueue", "rw"),
        ];
        if self.is_rootless && self.network == BundleNetwork::Host {
            // Only the owner of a network namespace may mount its sysfs.
            mounts.push(BundleMount::bind(Path::new("/sys"), "/sys", "nosuid,noexec,nodev,ro"));
        } else {
            mounts.extend([inert("sysfs", "/sys", "ro"), inert("cgroup", "/sys/fs/cgroup", "ro")]);
        }
        for mount in &self.mounts {
            mounts.retain(|other| Path::new(&other.destination) != Path::new(&mount.destination));
            mounts.push(mount.clone());
        }
        mounts.sort_by_key(|mount| Path::new(&mount.destination).components().count());
        mounts
    }
}
