//! Calls runc or crun.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::{self, Child, Command, ExitStatus};
use std::{io, thread};

use rustix::fs::{MemfdFlags, memfd_create};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use synod_sys::namespace::{Namespaces, NetworkMode};
use synod_sys::spawn;

use crate::init::InitLink;
use crate::{cannot, mounts};

/// The file in the bundle that holds the [`Runtime`], for `exec`.
pub(crate) const RUNTIME_FILE: &str = "runtime.json";
/// Each container has its own state directory, so all can have the same id.
const CONTAINER_ID: &str = "synod-container";

/// The runtime of one container.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Runtime {
    pub(crate) program: PathBuf,
    pub(crate) bundle: PathBuf,
    /// The instance's cgroup in each hierarchy.
    pub(crate) cgroups: Vec<PathBuf>,
}

impl Runtime {
    /// Starts `run` or `exec`, which `configure` adds to the command with its options.
    pub(crate) fn spawn(
        &self,
        configure: impl FnOnce(&mut Command) -> io::Result<()>,
    ) -> io::Result<(RuntimeCall, InitLink)> {
        let (link, descriptor) = InitLink::new()?;
        let log = MemoryFile::new()?;
        let name = self.program.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let mut command = Command::new(&self.program);
        command.env_clear().current_dir(&self.bundle).arg("--root").arg(self.bundle.join("state"));
        command.args(["--log-format=json", "--log"]).arg(log.path());
        command.arg(if name.contains("crun") {
            "--cgroup-manager=disabled"
        } else {
            "--rootless=true"
        });
        configure(&mut command)?;
        spawn::pass_descriptor(&mut command, descriptor).args(["--preserve-fds=1", CONTAINER_ID]);
        // runc has no option to leave cgroups alone, but in rootless mode it skips read-only ones.
        // The caller still writes to them, so a thread with its own mounts starts the runtime.
        let thread = thread::Builder::new().spawn(move || {
            let namespaces = Namespaces::enter(NetworkMode::Shared)?;
            // crun rejects controllers in both cgroup versions, even when it manages no cgroup.
            let unified = Path::new("/sys/fs/cgroup/unified");
            if unified.is_dir() {
                namespaces.hide(unified)?;
            }
            mounts::make_read_only(Path::new("/sys"))?;
            command.spawn()
        })?;
        let child = thread.join().map_err(|_| io::ErrorKind::Other)?;
        let child = child.map_err(cannot(format!("run {name}")))?;
        Ok((RuntimeCall { child, name, log }, link))
    }
}

pub(crate) struct RuntimeCall {
    pub(crate) child: Child,
    name: String,
    log: MemoryFile,
}

impl RuntimeCall {
    /// Describes why the runtime did not start init.
    pub(crate) fn error(&self, status: ExitStatus) -> io::Error {
        let log = fs::read_to_string(self.log.path()).unwrap_or_default();
        let entries = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let mut errors = entries.filter(|it| it["level"] == "error" || it["level"] == "fatal");
        let message =
            errors.find_map(|it| Some(it["msg"].as_str()?.replace(char::is_control, " ")));
        let message = message.unwrap_or_else(|| format!("{status}; its output may say why"));
        let message = message.replace("runc run failed: unable to start container process: ", "");
        let hint = if message.to_lowercase().contains("not a directory") {
            "; check `workdir`, and that `volumes` mounts files on files and directories on directories"
        } else {
            ""
        };
        io::Error::other(format!("{} failed: {message}{hint}", self.name))
    }
}

/// A file without a name, which a child process can open.
pub(crate) struct MemoryFile(File);

impl MemoryFile {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self(memfd_create("synod", MemfdFlags::CLOEXEC)?.into()))
    }

    pub(crate) fn path(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", process::id(), self.0.as_raw_fd()).into()
    }
}
