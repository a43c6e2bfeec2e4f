//! Connects to containers.
//!
//! A socket stays in the namespace where it was created. A shim sends a new TCP socket to each
//! client of its unix socket. The client binds and connects it, so the shim relays none of its data.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use synod_sys::broker::Broker;
use synod_sys::descriptor;
use synod_sys::socket::ShortPath;
use tokio::io::Interest;
use tokio::net::{TcpSocket, TcpStream};

use crate::address::{HOST_ADDRESS, is_virtual, socket_path};

/// The verb that asks a broker for [`socket_for_broker`].
pub const BROKER_VERB: &str = "container-socket";

/// Keeps a suspended shim from occupying the broker's threads.
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);

static DATA_DIR: OnceLock<PathBuf> = OnceLock::new();

/// Sets the data directory whose containers [`connect`] reaches. Only the first call counts.
pub fn set_data_dir(data_dir: &Path) {
    DATA_DIR.get_or_init(|| data_dir.to_owned());
}

/// Connects to an ordinary address, or to a container, which sees [`HOST_ADDRESS`] as the caller.
///
/// # Errors
/// Fails with `ConnectionRefused` if no container has the virtual address.
pub async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    match address {
        SocketAddr::V4(target) if is_virtual(address.ip()) => {
            connect_as(HOST_ADDRESS, target).await
        }
        _ => TcpStream::connect(address).await,
    }
}

/// Connects to a container from `caller`.
///
/// # Errors
/// Also fails unless `caller` is a virtual address, because programs trust loopback.
pub async fn connect_as(caller: Ipv4Addr, target: SocketAddrV4) -> io::Result<TcpStream> {
    if !is_virtual(caller.into()) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let socket = match (Broker::current(), DATA_DIR.get()) {
        (Some(broker), _) => {
            let request = move || broker.request(BROKER_VERB, &target.ip().to_string());
            to_socket(tokio::task::spawn_blocking(request).await??.descriptor)
        }
        (None, Some(data_dir)) => socket_in(data_dir, *target.ip()).await,
        (None, None) => to_socket(None),
    };
    connect_from(socket?, caller, target).await
}

/// Blocks to get a socket in the namespace of `instance`. Returns `None` if it does not run.
pub fn socket_for_broker(data_dir: &Path, instance: &str) -> io::Result<Option<OwnedFd>> {
    let instance = instance.parse().map_err(|_| io::ErrorKind::InvalidInput)?;
    none_if_gone(ShortPath::new(&socket_path(data_dir, instance)).and_then(|path| {
        let shim = UnixStream::connect(path.path())?;
        shim.set_read_timeout(Some(BROKER_TIMEOUT))?;
        receive(&shim)
    }))
}

/// Returns a new socket in the namespace of `instance`.
pub(crate) async fn socket_in(data_dir: &Path, instance: Ipv4Addr) -> io::Result<TcpSocket> {
    let request = async {
        let path = ShortPath::new(&socket_path(data_dir, instance))?;
        let shim = tokio::net::UnixStream::connect(path.path()).await?;
        shim.async_io(Interest::READABLE, || receive(&shim)).await
    };
    to_socket(none_if_gone(request.await)?)
}

pub(crate) async fn connect_from(
    socket: TcpSocket,
    caller: Ipv4Addr,
    target: SocketAddrV4,
) -> io::Result<TcpStream> {
    socket.bind((caller, 0).into())?;
    socket.connect(target.into()).await
}

/// Connects to one of the daemon's listeners, on behalf of a container.
pub(crate) async fn connect_discovery(target: SocketAddrV4) -> io::Result<TcpStream> {
    connect_from(TcpSocket::new_v4()?, crate::address::DISCOVERY_SOURCE, target).await
}

pub(crate) fn receive(shim: impl std::os::fd::AsFd) -> io::Result<Option<OwnedFd>> {
    let mut descriptors = Vec::new();
    if descriptor::receive(shim, &mut [0], &mut descriptors)? > 0 && descriptors.is_empty() {
        // The kernel discards a descriptor that exceeds the receiver's limit.
        return Err(rustix::io::Errno::MFILE.into());
    }
    Ok(descriptors.pop())
}

fn none_if_gone(result: io::Result<Option<OwnedFd>>) -> io::Result<Option<OwnedFd>> {
    use io::ErrorKind::{ConnectionRefused, ConnectionReset, NotFound};
    match result {
        Err(error) if matches!(error.kind(), ConnectionRefused | ConnectionReset | NotFound) => {
            Ok(None)
        }
        result => result,
    }
}

fn to_socket(descriptor: Option<OwnedFd>) -> io::Result<TcpSocket> {
    Ok(TcpSocket::from_std_stream(descriptor.ok_or(rustix::io::Errno::CONNREFUSED)?.into()))
}
