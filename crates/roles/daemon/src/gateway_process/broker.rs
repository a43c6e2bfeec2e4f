//! The unconfined child of a confined gateway process.
//!
//! It restarts a dead daemon, resolves host names, connects to the gateway's store socket, and
//! gets sockets of containers. It does not trust its parent, and exits with it.

use std::net::ToSocketAddrs;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command};
use std::{io, thread};

use anyhow::Result;
use synod_datadir::DataDir;
use synod_operation::Interrupts;
use synod_process::{log_to_stderr, runtime};
use synod_proxy::{DaemonLiveness, DaemonRestarter};
use synod_sys::broker::{Broker, BrokerReply, BrokerRequest, CONNECT, RESOLVE};
use synod_sys::socket::ShortPath;

use super::ProcessRestarter;
use crate::data_plane::store_socket;

const IS_NEEDED: &str = "is-needed";
const LIVENESS: &str = "liveness";
const RESTART: &str = "restart";

/// Starts this process's broker.
pub(super) fn spawn(data_dir: &DataDir) -> io::Result<(BrokerRestarter, Child)> {
    let (ours, theirs) = UnixStream::pair()?;
    let mut command = Command::new("/proc/self/exe");
    command.arg0("synod").arg("--data-dir").arg(data_dir.path()).args(["proxy", "--broker"]);
    let child = command.stdin(OwnedFd::from(theirs)).spawn()?;
    Ok((BrokerRestarter(Broker::install(ours)), child))
}

/// Serves the requests that arrive on standard input, until it closes.
pub fn run(data_dir: &DataDir) -> Result<()> {
    log_to_stderr(None);
    synod_sys::signal::ignore_write_signals();
    // The runtime reaps the daemons that this process starts.
    let runtime = runtime(1, "synod-broker")?;
    let _context = runtime.enter();
    // Outlast a signal to the process group, because the gateway still completes its requests.
    let _ignored = Interrupts::new()?;
    while let Some(request) = BrokerRequest::accept(io::stdin()) {
        let (data_dir, runtime) = (data_dir.clone(), runtime.handle().clone());
        // If this fails, the gateway sees the request's socket close.
        let _ = thread::Builder::new().spawn(move || {
            let _context = runtime.enter();
            request.respond(|verb, argument| handle(&data_dir, verb, argument))
        });
    }
    Ok(())
}

fn handle(data_dir: &DataDir, verb: &str, argument: &str) -> io::Result<BrokerReply> {
    let (restarter, mut reply) = (ProcessRestarter(data_dir.clone()), BrokerReply::default());
    match verb {
        CONNECT => {
            // The path is ignored: the next daemon may spell it differently, and no other socket is
            // allowed.
            reply.descriptor = Some(connect(&store_socket(data_dir))?.into());
        }
        synod_netns::BROKER_VERB => {
            reply.descriptor = synod_netns::socket_for_broker(data_dir.path(), argument)?;
        }
        IS_NEEDED => reply.text = restarter.is_needed().to_string(),
        LIVENESS => reply.text = serde_json::to_string(&restarter.liveness())?,
        RESOLVE => {
            let addresses = (argument, 0).to_socket_addrs()?.map(|found| found.ip().to_string());
            reply.text = addresses.collect::<Vec<_>>().join(" ");
        }
        RESTART if restarter.liveness() == DaemonLiveness::Died => restarter.restart(),
        _ => return Err(io::ErrorKind::PermissionDenied.into()),
    }
    Ok(reply)
}

fn connect(socket: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(ShortPath::new(socket)?.path())
}

/// Restarts the daemon through the broker. After an error the data plane keeps serving, and asks
/// again.
pub(super) struct BrokerRestarter(&'static Broker);

impl DaemonRestarter for BrokerRestarter {
    fn liveness(&self) -> DaemonLiveness {
        let reply = self.0.request(LIVENESS, "").unwrap_or_default();
        serde_json::from_str(&reply.text).unwrap_or(DaemonLiveness::Running)
    }

    fn restart(&self) {
        let _ = self.0.request(RESTART, "");
    }

    fn is_needed(&self) -> bool {
        self.0.request(IS_NEEDED, "").unwrap_or_default().text.parse().unwrap_or(true)
    }
}
