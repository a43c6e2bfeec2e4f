//! Sockets that others connect to.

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

/// How long a client may say nothing before the system looks whether its machine is still there: most
/// watch, and would be kept for ever.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);

/// A socket that is bound. Clients wait there from now on.
#[derive(Debug)]
pub struct FrontListener(ListenerSocket);

#[derive(Debug)]
enum ListenerSocket {
    Tcp { socket: TcpListener, address: SocketAddr, tls: Option<ListenerTls> },
    Unix(UnixListener),
}

/// Who has connected.
pub(crate) enum AcceptedClient {
    Encrypted { socket: TcpStream, is_local: bool, tls: ListenerTls },
    Plain(FrontConnection),
}

/// Why a socket could not be made.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Others may enter the socket's directory.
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
    /// Listens at `address`; port 0 takes a free one.
    ///
    /// # Errors
    /// When the system refuses, as for a port that is taken.
    ///
    /// # Panics
    /// Outside a tokio runtime, as all of these.
    pub async fn tcp(address: SocketAddr) -> Result<Self, BindError> {
        let bound = async { Self::from_tcp(TcpListener::bind(address).await?) };
        bound.await.map_err(|source| BindError::Io { address: address.to_string(), source })
    }

    /// Makes the unix socket at `path` with mode 0600, in a directory that only its owner may enter,
    /// which is made where it is missing. A socket left there is replaced: the caller must hold the
    /// lock of its data directory.
    ///
    /// # Errors
    /// When the directory is open to others, or the system refuses.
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
        // Nobody else could enter the directory meanwhile.
        fs::set_permissions(path, fs::Permissions::from_mode(0o600)).map_err(io_error)?;
        Ok(Self(ListenerSocket::Unix(socket)))
    }

    /// Goes on with a socket that another process has bound and handed over.
    ///
    /// # Errors
    /// When it is none that listens.
    pub fn inherited(socket: OwnedFd) -> io::Result<Self> {
        let tcp = std::net::TcpListener::from(socket);
        tcp.set_nonblocking(true)?;
        // The address of a unix socket is none of TCP's.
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

    /// The same listener, which speaks TLS. Unix sockets do without.
    #[must_use]
    pub fn with_tls(mut self, config: ListenerTls) -> Self {
        if let ListenerSocket::Tcp { tls, .. } = &mut self.0 {
            *tls = Some(config);
        }
        self
    }

    /// Where it listens; `None` for a unix socket.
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
                // Answers are small and somebody waits for each.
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
