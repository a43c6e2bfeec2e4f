//! Limits the connections of the public listeners, in total and for each client address.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::ProxyOptions;

/// Public clients get one in this many file descriptors. They need as many again for upstream
/// connections, and the rest stays free for calls between services.
const DESCRIPTOR_DIVISOR: u64 = 4;

pub(crate) struct PublicConnectionLimit {
    total: Arc<Semaphore>,
    per_address_max: usize,
    addresses: Arc<AddressTable>,
}

type AddressTable = Mutex<HashMap<IpAddr, AddressUsage>>;

#[derive(Default)]
struct AddressUsage {
    connections: usize,
    requests: Arc<AtomicUsize>,
}

/// Counts a connection against its address until it is dropped.
pub(crate) struct AddressPermit {
    addresses: Arc<AddressTable>,
    network: IpAddr,
    /// The requests in flight on all connections of the address.
    pub(crate) requests: Arc<AtomicUsize>,
}

impl PublicConnectionLimit {
    pub(crate) fn new(options: &ProxyOptions) -> Self {
        let share = synod_sys::limit::open_files() / DESCRIPTOR_DIVISOR;
        let total = options.public_connections_max.min(share.try_into().unwrap_or(usize::MAX));
        Self {
            total: Arc::new(Semaphore::new(total)),
            per_address_max: options.per_address_max,
            addresses: Arc::default(),
        }
    }

    pub(crate) fn admit(&self) -> Option<OwnedSemaphorePermit> {
        self.total.clone().try_acquire_owned().ok()
    }

    pub(crate) fn admit_address(&self, address: IpAddr) -> Option<AddressPermit> {
        // One IPv6 client can use any address of its /64.
        let network = match address {
            IpAddr::V4(_) => address,
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        };
        let mut addresses = self.addresses.lock();
        let usage = addresses.entry(network).or_default();
        if usage.connections >= self.per_address_max {
            return None;
        }
        usage.connections += 1;
        let requests = usage.requests.clone();
        Some(AddressPermit { addresses: self.addresses.clone(), network, requests })
    }
}

impl Drop for AddressPermit {
    fn drop(&mut self) {
        let mut addresses = self.addresses.lock();
        match addresses.get_mut(&self.network) {
            Some(usage) if usage.connections > 1 => usage.connections -= 1,
            _ => drop(addresses.remove(&self.network)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_ipv6_by_network_and_forgets_closed_connections() {
        let options = ProxyOptions { per_address_max: 2, ..ProxyOptions::default() };
        let limit = PublicConnectionLimit::new(&options);
        let permits = ["2001:db8::1", "2001:db8::2", "2001:db8::3", "2001:db8:0:1::1"]
            .map(|address| limit.admit_address(address.parse().unwrap()));
        assert_eq!(permits.each_ref().map(Option::is_some), [true, true, false, true]);
        drop(permits);
        assert!(limit.addresses.lock().is_empty());
    }
}
