//! Starts shims.
//!
//! The daemon never forks: it starts the shim as another program, hands it the spec on a socket
//! pair and keeps the other end. A shim that outlived its daemon is found by its directory and
//! reached by its socket.

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::process::Stdio;
use std::time::Duration;

use synod_sys::directory_lock::DirectoryLock;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::time::timeout;

use crate::instance_directory::InstanceDirectory;
use crate::link::ShimLink;
use crate::protocol::ShimStatus;
use crate::spec::ShimSpec;

/// The environment variable that marks a shim and all its descendants.
pub const MARK_VARIABLE: &str = "SYNOD_RUN";

/// The longest wait for a shim to start its instance.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for a container, whose volumes may first get a copy of the image's files.
const CONTAINER_START_TIMEOUT: Duration = Duration::from_secs(120);

/// Variables passed to the shim itself, so that users and instances waiting for its directory lock
/// can identify it.
const IDENTITY_VARIABLES: [&str; 2] = ["SYNOD_APP", "SYNOD_SERVICE"];

/// Starts shims.
#[derive(Clone, Debug)]
pub struct ShimLauncher {
    shim_command: Vec<OsString>,
}

impl ShimLauncher {
    /// Creates a launcher. `shim_command` is the program and first arguments that run a shim.
    pub fn new(shim_command: Vec<OsString>) -> Self {
        Self { shim_command }
    }

    /// Starts a shim marked with `mark`, and passes it the spec and the locked data directory. The
    /// returned status shows whether the instance started.
    pub async fn start(
        &self,
        spec: &ShimSpec,
        mark: &str,
        data_lock: Option<DirectoryLock>,
    ) -> io::Result<(ShimLink, ShimStatus)> {
        let mut link = self.spawn(spec, mark, data_lock).await?;
        let limit = if spec.container.is_some() { CONTAINER_START_TIMEOUT } else { START_TIMEOUT };
        match timeout(limit, link.next()).await {
            Ok(Some(status)) => Ok((link, status)),
            Ok(None) => {
                let log = InstanceDirectory::from_path(spec.directory.clone()).shim_log();
                let log = std::fs::read_to_string(log).unwrap_or_default();
                Err(io::Error::other(format!("its shim exited immediately: {}", log.trim())))
            }
            Err(_) => Err(io::Error::other("timed out waiting for its shim")),
        }
    }

    async fn spawn(
        &self,
        spec: &ShimSpec,
        mark: &str,
        data_lock: Option<DirectoryLock>,
    ) -> io::Result<ShimLink> {
        let (program, args) = self.shim_command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let (mut ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let mut line = serde_json::to_vec(spec)?;
        line.push(b'\n');
        // Fill the socket buffer before spawning, which usually covers the whole spec. Otherwise
        // the shim would wait until this task is polled again.
        let sent_bytes = ours.write(&line)?;
        let log = InstanceDirectory::from_path(spec.directory.clone()).shim_log();
        let log = OpenOptions::new().append(true).create(true).mode(0o600).open(log)?;
        let child = Command::new(program)
            .args(args)
            .env_clear()
            .env(MARK_VARIABLE, mark)
            .envs(
                spec.environment
                    .iter()
                    .filter(|(name, _)| IDENTITY_VARIABLES.contains(&name.as_str())),
            )
            .stdin(Stdio::from(OwnedFd::from(theirs)))
            .stdout(data_lock.map_or_else(Stdio::null, |lock| OwnedFd::from(lock).into()))
            .stderr(log)
            .spawn()?;
        let mut stream = UnixStream::from_std(ours)?;
        stream.write_all(&line[sent_bytes..]).await?;
        Ok(ShimLink::new(stream, Some(child)))
    }
}
