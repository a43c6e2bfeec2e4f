//! The shim, a process that supervises one instance, and its clients.
//!
//! An instance must outlive the daemon, never block on it, and never exit unnoticed. Each instance
//! is therefore the child of a shim: the same binary, running [`main`] on one thread without a
//! runtime. The shim
//!
//! - starts the program of a [`ShimSpec`] in its own process group and control group, and adopts
//!   its orphans. The kernel kills the program if the shim dies;
//! - runs the program in a container if the spec has one. A private network adds two threads;
//! - writes the program's output to the log of its slot;
//! - holds the lock on the instance's data directory, even if the program closes its descriptors;
//! - serves the [`protocol`] on a socket and on the connection that it inherited;
//! - stops the instance on request, with a signal and, after the grace period, with `SIGKILL`;
//! - kills a singleton whose lease the agent has not renewed;
//! - syncs an [`ExitRecord`] to the [`InstanceDirectory`], and exits.
//!
//! Restarts and probes are the agent's job, with one exception: if both the gateway and the daemon
//! have died, the gateway's shim executes the gateway again, which then starts the daemon.
//!
//! The agent starts a shim with [`ShimLauncher`] and controls it through a [`ShimLink`]. Code
//! without a runtime uses a [`BlockingLink`].

mod background;
mod blocking_link;
mod client;
mod exec_error;
mod instance_directory;
mod launcher;
mod link;
mod outputs;
pub mod protocol;
mod reload_signal;
mod spec;
mod stop_signal;
mod supervisor;

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use synod_sys::directory_lock::DirectoryLock;

pub use blocking_link::BlockingLink;
pub use instance_directory::{ExitRecord, InstanceDirectory, ProcessRecord, StartRecord};
pub use launcher::{MARK_VARIABLE, ShimLauncher};
pub use link::{Adoption, ShimLink};
pub use reload_signal::send_reload_signal;
pub use spec::{CredentialsRecord, ShimSpec};
use supervisor::ShimSupervisor;

/// The maximum size of a spec. The kernel accepts no larger environment.
const SPEC_BYTES_MAX: usize = 16 << 20;

/// Runs a shim until its instance has exited. Must be called before any thread is started. The
/// agent sends the spec on standard input.
pub fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // Standard error is the instance directory's shim.log.
            eprintln!("shim: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> io::Result<()> {
    // This fails if the shim was started by hand and is already a leader, which is fine.
    let _ = synod_sys::spawn::new_session();
    synod_sys::spawn::close_on_exec();
    synod_sys::spawn::adopt_orphans()?;
    synod_sys::signal::ignore_write_signals();
    let mut daemon = File::from(synod_sys::spawn::take_stdin()?);
    // A shim prints nothing, so stdout is used to pass the locked data directory, if any.
    let data_lock = DirectoryLock::inherited(synod_sys::spawn::take_stdout()?)?;
    let spec = read_spec(&mut daemon)?;
    // This avoids keeping other directories busy, and keeps the socket path short.
    std::env::set_current_dir(&spec.directory)?;
    let restart = ShimSupervisor::start(spec, daemon, data_lock)?.run()?;
    restart.map_or(Ok(()), |spec| Err(exec_program(spec)))
}

/// Replaces this process with the program. Returns only on failure.
fn exec_program(spec: ShimSpec) -> io::Error {
    let mut args = spec.args.into_iter();
    let mut command = Command::new(&spec.program);
    command.arg0(args.next().unwrap_or_default()).args(args);
    command.env_clear().envs(spec.environment).current_dir(spec.working_directory).exec()
}

/// Reads the spec, which is the first line.
fn read_spec(input: &mut File) -> io::Result<ShimSpec> {
    let mut line = Vec::new();
    let mut chunk = [0; 4096];
    while line.last() != Some(&b'\n') {
        // This cannot read too far, because the daemon sends nothing more until the shim responds.
        let count = input.read(&mut chunk)?;
        if count == 0 || line.len() > SPEC_BYTES_MAX {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        line.extend_from_slice(&chunk[..count]);
    }
    Ok(serde_json::from_slice(&line)?)
}
