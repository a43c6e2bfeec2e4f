//! A TCP connection to a host that may have several addresses.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpStream, lookup_host};

/// For looking up a name, and for connecting to each of its addresses.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(3);

/// Connects to `host:port`.
///
/// # Errors
/// When the name is not known, or none of its addresses accepts in time.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    connect_any(resolve(address).await?).await
}

/// The addresses of `host:port`, in the order that the system prefers.
///
/// # Errors
/// When the name is not known, or the resolver does not answer in time.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    Ok(with_timeout(lookup_host(address)).await?.collect())
}

/// Connects to the first address that accepts. An address that swallows packets does not use up the time of the
/// next.
///
/// # Errors
/// That of the last address, when none accepts in time.
pub async fn connect_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut error = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for address in addresses {
        match with_timeout(TcpStream::connect(address)).await {
            Ok(stream) => return Ok(stream),
            Err(failed) => error = failed,
        }
    }
    Err(error)
}

async fn with_timeout<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let timed_out = |_| Err(io::Error::new(io::ErrorKind::TimedOut, "no answer in time"));
    tokio::time::timeout(STEP_TIMEOUT, step).await.unwrap_or_else(timed_out)
}
