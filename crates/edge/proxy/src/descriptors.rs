//! Keeps descriptors for the gateway's own work, however many clients there are: without one it could not
//! hear the next daemon.
//!
//! The system gives out the lowest number that is free. So nobody has to count: clients have the low numbers, and
//! the highest are kept.

use std::io;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::pin::pin;
use std::sync::{Once, OnceLock};
use std::time::Duration;

use tokio::net::TcpStream;

/// The part of all descriptors that is kept, and as many more for connections to endpoints: clients that are
/// let in want an answer.
const RESERVE_DIVISOR: u64 = 8;
const RESERVED_MAX: u64 = 256;
/// How often to look for room while there is none.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// From these numbers on descriptors are not for these.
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

    /// Those of this process, whose limit is raised before it serves.
    fn current() -> Self {
        static LIMITS: OnceLock<DescriptorLimits> = OnceLock::new();
        *LIMITS.get_or_init(|| Self::new(synod_sys::limit::open_files()))
    }
}

/// Gives a client that came in one of the numbers that clients may have, as soon as one is free, or lets it be
/// when `leave` completes. Costs nothing while there are few.
///
/// # Errors
/// When the client can't be served.
pub(crate) async fn admit_client(
    client: TcpStream,
    cancelled: impl Future<Output = ()>,
) -> io::Result<TcpStream> {
    static WARN_ONCE: Once = Once::new();
    let is_low = |descriptor: RawFd| number(descriptor) < DescriptorLimits::current().clients;
    if is_low(client.as_raw_fd()) {
        return Ok(client);
    }
    WARN_ONCE
        .call_once(|| tracing::warn!("clients have all open files that they may; others wait"));
    let mut cancelled = pin!(cancelled);
    loop {
        // It gets the lowest number that is free.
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

/// Refuses a connection to an endpoint that has one of those that are kept.
pub(crate) fn check_unreserved(endpoint: &impl AsRawFd) -> io::Result<()> {
    if number(endpoint.as_raw_fd()) < DescriptorLimits::current().endpoints {
        return Ok(());
    }
    Err(io::Error::other("the gateway has too many open files"))
}

fn number(descriptor: RawFd) -> u64 {
    u64::try_from(descriptor).expect("an open descriptor has a number")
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
