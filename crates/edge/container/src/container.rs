//! Starts a container as a child of this process.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use rustix::fs::{Mode, fchmod};
use rustix::mount::{UnmountFlags, unmount};
use synod_netns::Network;
use synod_oci::bundle::BundleNetwork;
use synod_sys::namespace::{Namespaces, NetworkMode};
use synod_sys::process::descendants;
use synod_sys::reap::ChildExit;
use synod_sys::spawn::{self, ChildStdio, SpawnOptions};
use synod_sys::{user, user_namespace};

use crate::init::{self, InitLink};
use crate::runtime::{RUNTIME_FILE, Runtime};
use crate::spec::{ContainerNetwork, ContainerRoot, ContainerSpec};
use crate::{BUNDLE_DIRECTORY, LAYER_DIRECTORY, bundle, cannot, mounts};

/// Programs that are init systems themselves, such as s6-overlay, and must be process 1.
const INIT_SYSTEMS: [&str; 3] = ["/init", "/sbin/init", "/usr/sbin/init"];
const ADOPTION_TIMEOUT: Duration = Duration::from_secs(10);

/// A started container. Drop it after it has exited, to remove its network and writable layer.
#[derive(Debug)]
pub struct Container {
    pid: u32,
    init: InitLink,
    is_supervised_sandbox: bool,
    _network: Option<Network>,
    _files: ContainerFiles,
}

impl Container {
    /// Runs `process` in a container, and moves the caller into new namespaces for that. The caller
    /// must be a subreaper with one thread, and may have children to reap after an error.
    ///
    /// With an image, only the arguments, environment and cgroup of `process` apply.
    pub fn start(
        spec: &ContainerSpec,
        mut process: SpawnOptions,
        streams: ChildStdio,
        instance_directory: &Path,
    ) -> io::Result<Self> {
        // An ordinary user is root in the namespace.
        process.credentials.take_if(|_| user::id() != 0);
        enter_namespaces()?;
        let files = ContainerFiles(instance_directory.canonicalize()?);
        let directory = files.0.join(BUNDLE_DIRECTORY);
        mounts::mount_tmpfs(&directory)?;
        let mut bundle = bundle::prepare(spec, &process, &files.0)?;
        let program = bundle.args.first().cloned();
        let program =
            program.ok_or_else(|| io::Error::other("its image has no command; set `run`"))?;
        let has_init = !spec.without_init && !INIT_SYSTEMS.contains(&program.as_str());
        bundle.args = init::wrap(&bundle.args, has_init);
        let mut network = None;
        bundle.network = match &spec.network {
            ContainerNetwork::Host => BundleNetwork::Host,
            ContainerNetwork::None => BundleNetwork::Loopback,
            ContainerNetwork::Private(spec) => {
                BundleNetwork::Join(network.insert(Network::start(spec)?).namespace_path().into())
            }
        };
        fs::write(directory.join("config.json"), bundle.to_json().to_string())?;

        let cgroups = process.cgroup.iter();
        let cgroups = cgroups.flat_map(|it| [&[it.path().into()], it.limit_paths()].concat());
        let runtime = Runtime {
            program: spec.runtime.clone(),
            bundle: directory,
            cgroups: cgroups.collect(),
        };
        fs::write(runtime.bundle.join(RUNTIME_FILE), serde_json::to_vec(&runtime)?)?;
        let (pid, init) =
            without_pids_limit(&runtime.cgroups, || run(&runtime, &process, streams))?;
        wait_until_adopted(pid);
        init.start(&program)?;
        let is_supervised_sandbox = has_init && matches!(spec.root, ContainerRoot::Sandbox { .. });
        Ok(Self { pid, init, is_supervised_sandbox, _network: network, _files: files })
    }

    /// Returns the host's pid of the container's process 1.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Prepares for a stop. Returns true for a sandbox, whose processes the caller should signal as
    /// it does plain ones, while process 1 waits for all of them. An image expects one signal to
    /// process 1.
    #[must_use]
    pub fn begin_stop(&self) -> bool {
        if self.is_supervised_sandbox {
            self.init.wait_for_all();
        }
        self.is_supervised_sandbox
    }

    /// Converts the exit of process 1 to that of the program.
    #[must_use]
    pub fn program_exit(&self, exit: ChildExit) -> ChildExit {
        self.init.exit_signal().map_or(exit, ChildExit::Signal)
    }
}

pub(crate) fn enter_namespaces() -> io::Result<()> {
    user_namespace::enter()?;
    Namespaces::enter(NetworkMode::Shared).map(drop).map_err(|error| {
        io::Error::other(format!(
            "cannot create a mount namespace: {error}; if Synod itself runs in a container, make \
             that one privileged"
        ))
    })
}

/// Runs the runtime until it has started init and exited.
fn run(
    runtime: &Runtime,
    process: &SpawnOptions,
    streams: ChildStdio,
) -> io::Result<(u32, InitLink)> {
    // Any user of the container may open the pipes by name, as in `/dev/stdout`.
    for pipe in [&streams.stdout, &streams.stderr] {
        fchmod(pipe, Mode::from_raw_mode(0o666))?;
    }
    let (mut call, init) = runtime.spawn(|command| {
        command.args(["run", "--detach"]).stdout(streams.stdout).stderr(streams.stderr);
        command.stdin(streams.stdin.map_or_else(Stdio::null, Stdio::from));
        // This cgroup becomes the root of the container's cgroup namespace, where programs look
        // for their limits.
        process.cgroup.iter().try_for_each(|cgroup| spawn::start_in_cgroup(command, cgroup))
    })?;
    let status = call.child.wait()?;
    let pid = status.success().then(|| init.accept()).flatten();
    Ok((pid.ok_or_else(|| call.error(status))?, init))
}

/// Waits until this process is the parent of `pid`. crun detaches through a second process, whose
/// exit would trigger the parent-death signal.
fn wait_until_adopted(pid: u32) {
    let (own, deadline) = (std::process::id(), Instant::now() + ADOPTION_TIMEOUT);
    let is_grandchild =
        || descendants(own).iter().any(|it| it.process.pid == pid && it.parent != own);
    while is_grandchild() && Instant::now() < deadline {
        // The kernel does not notify the new parent, so poll.
        thread::sleep(Duration::from_millis(1));
    }
}

/// Lifts the limit on processes during `action`, because runc needs a dozen threads.
fn without_pids_limit<T>(
    cgroups: &[PathBuf],
    action: impl FnOnce() -> io::Result<T>,
) -> io::Result<T> {
    let mut files = cgroups.iter().map(|cgroup| cgroup.join("pids.max"));
    let Some((limit, file)) = files.find_map(|file| Some((fs::read(&file).ok()?, file))) else {
        return action();
    };
    let _ = fs::write(&file, "max");
    let result = action()?;
    fs::write(&file, limit).map_err(cannot("set `resources.pids`"))?;
    Ok(result)
}

/// Removes a container's mounts and files from the instance's directory when dropped.
#[derive(Debug)]
struct ContainerFiles(PathBuf);

impl Drop for ContainerFiles {
    fn drop(&mut self) {
        let bundle = self.0.join(BUNDLE_DIRECTORY);
        let _ = unmount(&bundle, UnmountFlags::DETACH);
        let _ = fs::remove_dir(bundle);
        // The agent tries again, and logs a failure.
        let _ = fs::remove_dir_all(self.0.join(LAYER_DIRECTORY));
    }
}
