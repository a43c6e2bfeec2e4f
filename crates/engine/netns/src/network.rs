//! The two threads that a shim runs for its container.
//!
//! One lives in the namespace and only creates sockets there. The other runs the relay and stays in
//! the host's namespace, to which an ordinary user's thread could not return.

use std::os::fd::AsFd;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{fs, io};

use rustix::net::{Shutdown, shutdown};
use synod_sys::socket::ShortPath;
use tokio::net::TcpSocket;
use tokio::sync::oneshot;
use tokio::task::LocalSet;

use crate::NetworkSpec;
use crate::address::{create_directory, socket_path};
use crate::namespace::{self, RelaySockets};
use crate::relay::Relay;

/// A container's network. Dropping it waits up to two seconds for data that is still in transit.
#[derive(Debug)]
pub struct Network {
    namespace_path: PathBuf,
    relay: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
    _server: SocketServer,
}

impl Network {
    /// Creates the namespace and starts serving it. The caller must be root of its user namespace,
    /// must ignore `SIGPIPE`, and may not reap unknown children during the call.
    pub fn start(spec: &NetworkSpec) -> io::Result<Self> {
        let server = SocketServer::bind(spec)?;
        let (address, listener) = (spec.address, server.listener.clone());
        let listens_on_loopback = spec.listens_on_loopback();
        let ((namespace_path, sockets), _) = spawn("namespace", move |started| {
            started(namespace::enter(address, listens_on_loopback)?);
            hand_out_sockets(&listener);
            Ok(())
        })?;
        let (spec, (stop, stopped)) = (spec.clone(), oneshot::channel());
        let ((), thread) = spawn("relay", |started| run_relay(spec, sockets, started, stopped))?;
        Ok(Self { namespace_path, relay: Some((stop, thread)), _server: server })
    }

    /// Returns the path at which the OCI runtime joins the namespace.
    #[must_use]
    pub fn namespace_path(&self) -> &Path {
        &self.namespace_path
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.relay.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

/// Runs `body` on a new thread, and waits until it fails or calls its argument.
fn spawn<T: Send + 'static>(
    name: &str,
    body: impl FnOnce(&dyn Fn(T)) -> io::Result<()> + Send + 'static,
) -> io::Result<(T, JoinHandle<()>)> {
    let (sender, receiver) = mpsc::sync_channel(1);
    let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
        if let Err(error) = body(&|value| drop(sender.send(Ok(value)))) {
            let _ = sender.send(Err(error));
        }
    })?;
    Ok((receiver.recv().map_err(io::Error::other)??, thread))
}

fn run_relay(
    spec: NetworkSpec,
    sockets: RelaySockets,
    started: &dyn Fn(()),
    stopped: oneshot::Receiver<()>,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, async {
        let relay = Relay::spawn(spec, sockets)?;
        started(());
        let _ = stopped.await;
        relay.flush().await;
        Ok(())
    })
}

/// Sends a new socket of this thread's namespace to each client, until the listener is shut down.
fn hand_out_sockets(listener: &UnixListener) {
    loop {
        match listener.accept() {
            Ok((client, _)) => {
                let _ = TcpSocket::new_v4().and_then(|socket| {
                    synod_sys::descriptor::send(client, &[0], Some(socket.as_fd()))
                });
            }
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return,
            // Without free descriptors, an immediate retry would spin.
            Err(_) => thread::sleep(Duration::from_millis(10)),
        }
    }
}

/// The unix socket that is named after the container's address.
#[derive(Debug)]
struct SocketServer {
    path: PathBuf,
    listener: Arc<UnixListener>,
}

impl SocketServer {
    fn bind(spec: &NetworkSpec) -> io::Result<Self> {
        let path = socket_path(&spec.data_dir, spec.address);
        // A shim that was killed leaves its socket behind.
        let _ = fs::remove_file(&path);
        let listener = create_directory(&spec.data_dir)
            .and_then(|()| UnixListener::bind(ShortPath::new(&path)?.path()))
            .map_err(|it| io::Error::other(format!("cannot listen on {}: {it}", path.display())))?;
        Ok(Self { path, listener: Arc::new(listener) })
    }
}

impl Drop for SocketServer {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
        let _ = shutdown(&self.listener, Shutdown::Both);
    }
}
