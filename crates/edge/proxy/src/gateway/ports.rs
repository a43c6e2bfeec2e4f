//! Chooses the stable port of a service or route.
//!
//! A name should get the same port on every run, so that saved links stay valid. The recorded port
//! is preferred, and otherwise the name's hash picks one. The range lies below the ephemeral ports
//! (from 32768 on Linux), so that outgoing connections cannot take these ports.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;

use synod_registry::AddressKey;

use super::address_book::GatewayAddressBook;
use crate::{Proxy, ProxyBindError};

const PORTS: Range<u16> = 20_000..30_000;
/// The number of ports to try. Some may be in use, but hardly this many.
const ATTEMPTS_MAX: u16 = 1_000;

/// Binds the listener for `key` to its recorded address, or else to a port derived from its name. A
/// newly chosen port is never one that is already recorded.
pub(super) fn bind(
    proxy: &Proxy,
    key: &AddressKey,
    recorded: &GatewayAddressBook,
) -> Result<SocketAddr, ProxyBindError> {
    let name = key.to_string();
    if let Some(own) = recorded.own_address(key) {
        match proxy.listen(&name, own.socket_addr()) {
            Ok(bound) => return Ok(bound),
            Err(error) => tracing::warn!(
                address = %own, listener = name, error = %error.source,
                "the recorded address is already in use; choosing another; restart clients that \
                 use the old address"
            ),
        }
    } else if let Some(shared) = recorded.shared_address(key)
        && let Ok(bound) = proxy.listen(&name, shared.socket_addr())
    {
        // Reuse the first release's address. If binding it fails, another node on this machine has
        // it, and a new port is chosen below.
        return Ok(bound);
    }
    let reserved = recorded.reserved_ports();
    let mut last_error = None;
    for port in candidates(&name).filter(|port| !reserved.contains(port)) {
        match proxy.listen(&name, SocketAddr::from((Ipv4Addr::LOCALHOST, port))) {
            Ok(bound) => return Ok(bound),
            Err(error) => last_error = Some(error),
        }
    }
    last_error.map_or_else(|| proxy.listen(&name, SocketAddr::from((Ipv4Addr::LOCALHOST, 0))), Err)
}

/// Returns the ports to try for `name`, in order.
fn candidates(name: &str) -> impl Iterator<Item = u16> {
    // FNV-1a: the same on every machine and in every release.
    let hash = name.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    let count = PORTS.end - PORTS.start;
    let first = u16::try_from(hash % u64::from(count)).unwrap_or_default();
    (0..ATTEMPTS_MAX).map(move |n| PORTS.start + (first + n) % count)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn candidates_stay_in_range_and_do_not_repeat() {
        let ports: Vec<_> = candidates("shop/service/stock/http").collect();
        assert!(ports.iter().all(|port| PORTS.contains(port)));
        assert_eq!(ports.iter().collect::<BTreeSet<_>>().len(), ports.len());
        assert_eq!(ports, candidates("shop/service/stock/http").collect::<Vec<_>>());
        assert_ne!(ports[0], candidates("shop/service/order/http").next().unwrap());
    }
}
