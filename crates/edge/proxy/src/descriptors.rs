//! Reserves file descriptors for the gateway itself, so that clients cannot keep it from accepting
//! the next daemon's connection.
//!
//! The kernel always allocates the lowest free descriptor, so no counting is needed: clients may
//! use the low numbers, and the highest are reserved.

use std::io;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::pin::pin;
use std::sync::{Once, OnceLock};
use std::time::Duration;

use tokio::net::TcpStream;

/// One in this many descriptors is reserved for the gateway. The same number again is reserved for
/// upstream connections, so that accepted clients can be served.
const RESERVE_DIVISOR: u64 = 8;
const RESERVED_MAX: u64 = 256;
/// The interval between checks for a free descriptor.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Exclusive upper bounds on the descriptor numbers of client and endpoint connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct DescriptorLimits {
    clients: u64,
    endpoints: u64,
}

impl DescriptorLimits {
    fn new(open_files_max: u64) -> Self {
        let reserved = (open_files_max / RESERVE_DIVISOR).min(RESERVED_MAX);
        Self { clients: open_files_max - 2 * reserved, endpoints: open_files_max - reserved }
    }

    /// Returns this process's limits. Caching is safe, because the rlimit is raised before serving
    /// starts.
    fn current() -> Self {
        static LIMITS: OnceLock<DescriptorLimits> = OnceLock::new();
        *LIMITS.get_or_init(|| Self::new(synod_sys::limit::open_files()))
    }
}

/// Waits until an accepted client can be moved to a descriptor in the client range. Returns it
/// unchanged if it is already in range, or when `cancelled` completes.
///
/// # Errors
/// Fails if the new descriptor cannot be registered with the runtime.
pub(crate) async fn admit_client(
    client: TcpStream,
    cancelled: impl Future<Output = ()>,
) -> io::Result<TcpStream> {
    static WARN_ONCE: Once = Once::new();
    let is_low =
        |descriptor: RawFd| descriptor_number(descriptor) < DescriptorLimits::current().clients;
    if is_low(client.as_raw_fd()) {
        return Ok(client);
    }
    WARN_ONCE.call_once(|| tracing::warn!("file descriptor limit reached; new connections wait"));
    let mut cancelled = pin!(cancelled);
    loop {
        // The duplicate gets the lowest free number.
        if let Ok(copy) = client.as_fd().try_clone_to_owned()
            && is_low(copy.as_raw_fd())
        {
            drop(client);
            return TcpStream::from_std(copy.into());
        }
        tokio::select! {
            biased;
            () = &mut cancelled => return Ok(client),
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

/// Fails if an upstream connection uses a reserved descriptor.
pub(crate) fn check_unreserved(endpoint: &impl AsRawFd) -> io::Result<()> {
    if descriptor_number(endpoint.as_raw_fd()) < DescriptorLimits::current().endpoints {
        return Ok(());
    }
    Err(io::Error::other("the gateway has too many open files"))
}

fn descriptor_number(descriptor: RawFd) -> u64 {
    u64::try_from(descriptor).expect("an open descriptor is not negative")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_scales_with_limit() {
        for (max, clients, endpoints) in [(0, 0, 0), (256, 192, 224), (1 << 20, 1048064, 1048320)] {
            assert_eq!(
                DescriptorLimits::new(max),
                DescriptorLimits { clients, endpoints },
                "{max}"
            );
        }
        assert_eq!(DescriptorLimits::new(u64::MAX).endpoints, u64::MAX - RESERVED_MAX);
    }
}
