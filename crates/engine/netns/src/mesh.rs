//! The unix socket through which the shim of a meshed instance passes connections to the data plane.
//!
//! The shim holds the instance's SYN, and sends a length of two bytes and a [`MeshRequest`] as JSON.
//! The data plane responds with a [`MeshResponse`]. After `Accept`, the shim completes the handshake
//! and sends the connected socket, so it relays no data. Only the data directory's owner can reach
//! the unix socket, so a request's identity needs no proof.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsFd;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use synod_sys::descriptor;
use synod_sys::file::{self, Durability};
use synod_sys::socket::ShortPath;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::{Instant, sleep};

use crate::address::{create_directory, directory};

/// Connections wait this long for a data plane that is being restarted.
const RESTART_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(20);
const KEY_BYTES: usize = 32;

/// Shims of older versions send this too, so new fields need defaults.
#[derive(Debug, Serialize, Deserialize)]
pub struct MeshRequest {
    pub app: String,
    pub service: String,
    /// The instance's virtual address.
    pub caller: Ipv4Addr,
    /// Whether the instance could reach the destination if its app were not in the mesh. An image
    /// cannot reach most loopback ports of the host.
    pub is_open_without_mesh: bool,
    pub destination: MeshDestination,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MeshDestination {
    /// A port of any of these instances of one service, in order of preference.
    Instances { candidates: Vec<Ipv4Addr>, port: u16 },
    /// A loopback port of the host, which may be one of the data plane's listeners.
    Loopback { port: u16 },
    /// Any other address, with the names that have resolved to it.
    Outside { address: SocketAddrV4, names: Vec<String> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MeshResponse {
    Accept = 0,
    Refuse = 1,
    /// The app has left the mesh, so the shim connects as it does for any container.
    Unmeshed = 2,
}

/// The data plane's end of one request.
#[derive(Debug)]
pub struct ShimConnection(UnixStream);

impl ShimConnection {
    pub async fn read(mut stream: UnixStream) -> io::Result<(Self, MeshRequest)> {
        let mut json = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut json).await?;
        Ok((Self(stream), serde_json::from_slice(&json)?))
    }

    pub async fn respond(&mut self, response: MeshResponse) -> io::Result<()> {
        self.0.write_u8(response as u8).await
    }

    /// Accepts the request, and returns the instance's connection.
    pub async fn accept(mut self) -> io::Result<TcpStream> {
        self.respond(MeshResponse::Accept).await?;
        let socket = self.0.async_io(Interest::READABLE, || crate::dial::receive(&self.0)).await?;
        TcpStream::from_std(socket.ok_or(io::ErrorKind::ConnectionAborted)?.into())
    }
}

/// The shim's end of an accepted request.
pub(crate) struct DataPlaneConnection(UnixStream);

impl DataPlaneConnection {
    /// Returns the data plane's response unless it is `Accept`.
    pub(crate) async fn open(data_dir: &Path, request: &MeshRequest) -> Result<Self, MeshResponse> {
        let deadline = Instant::now() + RESTART_TIMEOUT;
        loop {
            match Self::send(data_dir, request).await {
                Ok((stream, byte)) if byte == MeshResponse::Accept as u8 => {
                    return Ok(Self(stream));
                }
                Ok((_, byte)) if byte == MeshResponse::Unmeshed as u8 => {
                    return Err(MeshResponse::Unmeshed);
                }
                // No event announces the next data plane.
                Err(_) if Instant::now() < deadline => sleep(RETRY_DELAY).await,
                Ok(_) | Err(_) => return Err(MeshResponse::Refuse),
            }
        }
    }

    async fn send(data_dir: &Path, request: &MeshRequest) -> io::Result<(UnixStream, u8)> {
        let json = serde_json::to_vec(request)?;
        let length = u16::try_from(json.len()).map_err(io::Error::other)?;
        let path = ShortPath::new(&socket_path(data_dir))?;
        let mut stream = UnixStream::connect(path.path()).await?;
        stream.write_all(&[&length.to_be_bytes()[..], &json].concat()).await?;
        let response = stream.read_u8().await?;
        Ok((stream, response))
    }

    pub(crate) fn pass(self, client: &TcpStream) {
        if descriptor::send(&self.0, &[0], Some(client.as_fd())).is_err() {
            crate::splice::reset(client);
        }
    }
}

/// Binds a new socket for a data plane, which atomically replaces the previous one.
pub fn bind_mesh_socket(data_dir: &Path) -> io::Result<UnixListener> {
    create_directory(data_dir)?;
    let next = directory(data_dir).join("mesh.next");
    let _ = fs::remove_file(&next);
    let listener = UnixListener::bind(ShortPath::new(&next)?.path())?;
    fs::rename(next, socket_path(data_dir)).map(|()| listener)
}

/// Returns the key that the daemons and data planes of a data directory share. Without space on the
/// disk, each daemon has its own key, and therefore replaces the data plane.
pub fn load_mesh_key(data_dir: &Path) -> io::Result<String> {
    let path = directory(data_dir).join("mesh.key");
    if let Some(key) = fs::read_to_string(&path).ok().filter(|key| key.len() == 2 * KEY_BYTES) {
        return Ok(key);
    }
    let key = synod_sys::random::hex(KEY_BYTES)?;
    let _ = create_directory(data_dir)
        .and_then(|()| file::replace(&path, key.as_bytes(), Durability::Volatile));
    Ok(key)
}

fn socket_path(data_dir: &Path) -> PathBuf {
    directory(data_dir).join("mesh.sock")
}
