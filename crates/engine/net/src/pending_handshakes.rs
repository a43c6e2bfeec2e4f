//! Limits the number of unauthenticated connections.
//!
//! Any host can open them. If new connections had to wait for a slot, idle ones could lock every
//! member out. A new connection therefore always gets a slot, and the source with the most slots
//! loses its oldest. A flood from one source then evicts only its own connections.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Mutex, MutexGuard};

use tokio::sync::oneshot;

/// A member that shares its source with a flood must finish its handshake before this many more
/// connections arrive.
pub(crate) const SLOTS_MAX: usize = 128;

#[derive(Default)]
pub(crate) struct PendingHandshakes(Mutex<HandshakeSlots>);

#[derive(Default)]
struct HandshakeSlots {
    /// Each connection's source, in order of arrival. Dropping the sender evicts the connection.
    occupied: BTreeMap<u64, (IpAddr, oneshot::Sender<()>)>,
    last_id: u64,
}

/// A connection's slot, which is freed on drop.
pub(crate) struct HandshakeSlot<'a> {
    pending: &'a PendingHandshakes,
    id: u64,
    eviction: oneshot::Receiver<()>,
}

impl PendingHandshakes {
    pub(crate) fn register(&self, address: IpAddr) -> HandshakeSlot<'_> {
        let (eviction_sender, eviction) = oneshot::channel();
        let mut slots = self.slots();
        slots.last_id += 1;
        let id = slots.last_id;
        slots.occupied.insert(id, (source(address), eviction_sender));
        if slots.occupied.len() > SLOTS_MAX {
            slots.evict();
        }
        HandshakeSlot { pending: self, id, eviction }
    }

    fn slots(&self) -> MutexGuard<'_, HandshakeSlots> {
        self.0.lock().expect("lock poisoned")
    }
}

impl HandshakeSlots {
    fn evict(&mut self) {
        let mut counts = HashMap::<IpAddr, usize>::new();
        for (source, _) in self.occupied.values() {
            *counts.entry(*source).or_default() += 1;
        }
        // `max_by_key` returns the last of equal items, which in reverse order is the oldest.
        let oldest = self.occupied.iter().rev().max_by_key(|(_, (source, _))| counts[source]);
        if let Some((&id, _)) = oldest {
            self.occupied.remove(&id);
        }
    }
}

impl HandshakeSlot<'_> {
    /// Waits until a newer connection evicts this one.
    pub(crate) async fn evicted(&mut self) {
        let _ = (&mut self.eviction).await;
    }
}

impl Drop for HandshakeSlot<'_> {
    fn drop(&mut self) {
        self.pending.slots().occupied.remove(&self.id);
    }
}

/// Returns the address range attributed to one sender: an IPv4 address, or an IPv6 site's /48.
fn source(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 80 << 80).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[test]
    fn flood_evicts_only_its_own_connections() {
        let pending = PendingHandshakes::default();
        let mut member = pending.register([192, 0, 2, 1].into());
        let connect = |n: usize| pending.register([0x2001, 0xdb8, 1, n as u16, 0, 0, 0, 1].into());
        let mut flood: Vec<_> = (0..2 * SLOTS_MAX).map(connect).collect();
        let has_slot =
            |slot: &mut HandshakeSlot<'_>| slot.eviction.try_recv() == Err(TryRecvError::Empty);
        assert!(has_slot(&mut member));
        assert_eq!(flood.iter_mut().position(has_slot), Some(SLOTS_MAX + 1));
        drop(flood);
        assert_eq!(pending.slots().occupied.len(), 1);
    }
}
