//! Limits the connections of each client address, so that a program that leaks them leaves file
//! descriptors for the others.

use std::collections::HashMap;
use std::net::IpAddr;

use parking_lot::Mutex;

#[derive(Debug)]
pub(crate) struct AddressLimit {
    /// Zero for no limit.
    pub(crate) max: u32,
    open: Mutex<HashMap<IpAddr, u32>>,
}

impl AddressLimit {
    pub(crate) fn new(max: u32) -> Self {
        Self { max, open: Mutex::default() }
    }

    /// Returns `None` if the address has reached the limit.
    pub(crate) fn acquire(&self, address: IpAddr) -> Option<AddressPermit<'_>> {
        let mut open = self.open.lock();
        let count = open.entry(address).or_default();
        (self.max == 0 || *count < self.max).then(|| {
            *count += 1;
            AddressPermit { limit: self, address }
        })
    }
}

/// Counts one connection until it is dropped.
pub(crate) struct AddressPermit<'a> {
    limit: &'a AddressLimit,
    address: IpAddr,
}

impl Drop for AddressPermit<'_> {
    fn drop(&mut self) {
        let mut open = self.limit.open.lock();
        if let Some(count @ 2..) = open.remove(&self.address) {
            open.insert(self.address, count - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_each_address_until_its_permits_are_dropped() {
        let (limit, [one, other]) =
            (AddressLimit::new(2), [[127, 0, 0, 1], [127, 0, 0, 2]].map(IpAddr::from));
        let [first, second, third] = [one; 3].map(|address| limit.acquire(address));
        assert!(first.is_some() && second.is_some() && third.is_none());
        assert!(limit.acquire(other).is_some());
        drop(first);
        assert!(limit.acquire(one).is_some());
        drop(second);
        assert!(limit.open.lock().is_empty());
        assert!(AddressLimit::new(0).acquire(one).is_some());
    }
}
