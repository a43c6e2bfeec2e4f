//! Connections that have not yet proved whose they are.
//!
//! Anyone can open them. If the newest had to wait for a seat, idle ones could keep every member out. So the
//! newest always gets a seat, and the source that has most seats gives up its oldest. A crowd from one source
//! then evicts only itself.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Mutex, MutexGuard};

use tokio::sync::oneshot;

/// A member that shares its source with a crowd must finish its handshake before so many more connect.
pub(crate) const SLOTS_MAX: usize = 128;

#[derive(Default)]
pub(crate) struct PendingHandshakes(Mutex<HandshakeSlots>);

#[derive(Default)]
struct HandshakeSlots {
    /// By arrival, each with its source. Dropping the sender evicts the connection.
    occupied: BTreeMap<u64, (IpAddr, oneshot::Sender<()>)>,
    last_id: u64,
}

/// A connection's seat, which is free again when this is dropped.
pub(crate) struct HandshakeSlot<'a> {
    pending: &'a PendingHandshakes,
    id: u64,
    eviction: oneshot::Receiver<()>,
}

impl PendingHandshakes {
    pub(crate) fn register(&self, address: IpAddr) -> HandshakeSlot<'_> {
        let (keep, eviction) = oneshot::channel();
        let mut slots = self.slots();
        slots.last_id += 1;
        let id = slots.last_id;
        slots.occupied.insert(id, (source(address), keep));
        if slots.occupied.len() > SLOTS_MAX {
            slots.evict();
        }
        HandshakeSlot { pending: self, id, eviction }
    }

    fn slots(&self) -> MutexGuard<'_, HandshakeSlots> {
        self.0.lock().expect("nobody panics with it")
    }
}

impl HandshakeSlots {
    fn evict(&mut self) {
        let mut counts = HashMap::<IpAddr, usize>::new();
        for (source, _) in self.occupied.values() {
            *counts.entry(*source).or_default() += 1;
        }
        // Of equals the last one wins, which is the oldest.
        let oldest = self.occupied.iter().rev().max_by_key(|(_, (source, _))| counts[source]);
        if let Some((&id, _)) = oldest {
            self.occupied.remove(&id);
        }
    }
}

impl HandshakeSlot<'_> {
    /// Waits until another connection has taken the seat.
    pub(crate) async fn evicted(&mut self) {
        let _ = (&mut self.eviction).await;
    }
}

impl Drop for HandshakeSlot<'_> {
    fn drop(&mut self) {
        self.pending.slots().occupied.remove(&self.id);
    }
}

/// What one party is taken to own: an IPv4 address, or the /48 that a site gets of IPv6.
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
