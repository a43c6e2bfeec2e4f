//! A TCP connection to a host that may have several addresses.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpStream, lookup_host};

/// The timeout for a DNS lookup, and for each connection attempt.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(3);

/// Connects to `host:port`.
///
/// # Errors
/// Fails if the name does not resolve, or none of its addresses accepts in time.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    connect_any(resolve(address).await?).await
}

/// Resolves `host:port`, in the system's order of preference.
///
/// # Errors
/// Fails if the name is unknown or the lookup times out.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    Ok(with_timeout(lookup_host(address)).await?.collect())
}

/// Connects to the first address that accepts. Each address has its own timeout, in case one drops
/// packets.
///
/// # Errors
/// Fails with the last address's error if none accepts in time.
pub async fn connect_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut last_error = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for address in addresses {
        match with_timeout(TcpStream::connect(address)).await {
            Ok(stream) => return Ok(stream),
            Err(attempt_error) => last_error = attempt_error,
        }
    }
    Err(last_error)
}

async fn with_timeout<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let timed_out = |_| Err(io::Error::new(io::ErrorKind::TimedOut, "timed out"));
    tokio::time::timeout(STEP_TIMEOUT, step).await.unwrap_or_else(timed_out)
}
