//! TCP and unix socket listeners.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_sys::socket::ShortPath;
use tokio::net::{TcpListener, TcpStream, UnixListener};

use crate::{ConnectionIo, FrontConnection, ListenerTls};

/// The idle time before TCP keepalive probes start. Most clients only receive watch events and send
/// nothing, so dead ones would otherwise stay connected forever.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);

/// A listening socket. Clients queue in its backlog as soon as it is created.
#[derive(Debug)]
pub struct FrontListener(ListenerSocket);

#[derive(Debug)]
enum ListenerSocket {
    Tcp { socket: TcpListener, address: SocketAddr, tls: Option<ListenerTls> },
    Unix(UnixListener),
}

/// An accepted connection, before any TLS handshake.
pub(crate) enum AcceptedClient {
    Encrypted { socket: TcpStream, is_local: bool, tls: ListenerTls },
    Plain(FrontConnection),
}

/// A listener could not be created.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Other users can access the socket's directory.
    #[error("directory {} is open to others (mode {mode:o}); make it 0700", path.display())]
    InsecureDirectory { path: PathBuf, mode: u32 },
    #[error("cannot listen on {address}")]
    Io {
        address: String,
        #[source]
        source: io::Error,
    },
}

impl FrontListener {
    /// Listens on `address`. Port 0 picks a free port.
    ///
    /// # Errors
    /// Fails if the address cannot be bound, for example because it is in use.
    ///
    /// # Panics
    /// Panics outside a tokio runtime, as do the other constructors.
    pub async fn tcp(address: SocketAddr) -> Result<Self, BindError> {
        let bound = async { Self::from_tcp(TcpListener::bind(address).await?) };
        bound.await.map_err(|source| BindError::Io { address: address.to_string(), source })
    }

    /// Creates a unix socket with mode 0600 at `path`, and its private directory if missing.
    /// Replaces any existing socket, so the caller must hold the data directory's lock.
    ///
    /// # Errors
    /// Fails if other users can access the directory, or on an I/O error.
    pub fn unix(path: &Path) -> Result<Self, BindError> {
        let io_error = |source| BindError::Io { address: path.display().to_string(), source };
        if let Some(directory) = path.parent() {
            let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(directory);
            let metadata = created.and_then(|()| fs::metadata(directory)).map_err(io_error)?;
            let mode = metadata.mode() & 0o777;
            if mode & 0o077 != 0 {
                return Err(BindError::InsecureDirectory { path: directory.to_path_buf(), mode });
            }
        }
        match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(io_error(error)),
            _ => {}
        }
        let short = ShortPath::new(path).map_err(io_error)?;
        let socket = UnixListener::bind(short.path()).map_err(io_error)?;
        // No other user can connect before this call, because the directory is private.
        fs::set_permissions(path, fs::Permissions::from_mode(0o600)).map_err(io_error)?;
        Ok(Self(ListenerSocket::Unix(socket)))
    }

    /// Wraps a listening socket inherited from another process.
    ///
    /// # Errors
    /// Fails if the descriptor cannot be used as a listener.
    pub fn inherited(socket: OwnedFd) -> io::Result<Self> {
        let tcp = std::net::TcpListener::from(socket);
        tcp.set_nonblocking(true)?;
        // `local_addr` fails for a unix socket.
        match tcp.local_addr() {
            Ok(_) => Self::from_tcp(TcpListener::from_std(tcp)?),
            Err(_) => {
                let unix = std::os::unix::net::UnixListener::from(OwnedFd::from(tcp));
                Ok(Self(ListenerSocket::Unix(UnixListener::from_std(unix)?)))
            }
        }
    }

    fn from_tcp(socket: TcpListener) -> io::Result<Self> {
        let address = socket.local_addr()?;
        Ok(Self(ListenerSocket::Tcp { socket, address, tls: None }))
    }

    /// Enables TLS. Has no effect on a unix socket.
    #[must_use]
    pub fn with_tls(mut self, config: ListenerTls) -> Self {
        if let ListenerSocket::Tcp { tls, .. } = &mut self.0 {
            *tls = Some(config);
        }
        self
    }

    /// Returns the bound address, or `None` for a unix socket.
    #[must_use]
    pub fn address(&self) -> Option<SocketAddr> {
        match &self.0 {
            ListenerSocket::Tcp { address, .. } => Some(*address),
            ListenerSocket::Unix(_) => None,
        }
    }

    pub(crate) async fn accept(&self) -> io::Result<AcceptedClient> {
        match &self.0 {
            ListenerSocket::Tcp { socket, address, tls } => {
                let (socket, _) = socket.accept().await?;
                // Responses are small and latency-sensitive.
                let _ = socket.set_nodelay(true);
                let _ = synod_sys::socket::keep_alive(&socket, KEEPALIVE_IDLE);
                let is_local = address.ip().is_loopback();
                Ok(match tls.clone() {
                    Some(tls) => AcceptedClient::Encrypted { socket, is_local, tls },
                    None => AcceptedClient::Plain(FrontConnection {
                        is_local,
                        ..FrontConnection::new(ConnectionIo::Tcp(socket))
                    }),
                })
            }
            ListenerSocket::Unix(socket) => {
                let (socket, _) = socket.accept().await?;
                Ok(AcceptedClient::Plain(FrontConnection {
                    is_local: true,
                    ..FrontConnection::new(ConnectionIo::Unix(socket))
                }))
            }
        }
    }
}
