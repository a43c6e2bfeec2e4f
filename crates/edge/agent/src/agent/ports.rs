//! The ports of a node's instances.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use synod_spec::Port;
use tokio::sync::watch;

use crate::start_check::{InstanceStartError, choose_ports};

/// The ports that instances have, with the names of those that have each: a fixed one may for a moment
/// belong to two.
#[derive(Debug, Default)]
pub(crate) struct PortAllocator {
    /// The gateway's own, if there is one.
    gateway: Option<u16>,
    held: Mutex<BTreeMap<u16, Vec<String>>>,
    /// Told whenever some are let go.
    freed: watch::Sender<()>,
}

/// Ports of one instance, kept from others until this is dropped.
#[derive(Debug)]
pub(crate) struct PortReservation {
    allocator: Arc<PortAllocator>,
    instance: String,
    pub(crate) numbers: BTreeMap<String, u16>,
}

impl PortAllocator {
    pub(crate) fn new(gateway: Option<u16>) -> Self {
        Self { gateway, ..Self::default() }
    }

    /// Chooses ports that no other instance has, and holds them at once: it may be long until the
    /// instance listens, and till then the system would give them to the next that asks.
    ///
    /// # Errors
    /// `PortHeld` when another instance listens at a fixed one.
    pub(crate) fn allocate(
        self: &Arc<Self>,
        instance: &str,
        requested: &[Port],
    ) -> Result<PortReservation, InstanceStartError> {
        let is_gateway_port = |port: &&Port| port.number.is_some() && port.number == self.gateway;
        if let Some(Port { name, number: Some(number), .. }) =
            requested.iter().find(is_gateway_port)
        {
            return Err(InstanceStartError::PortUsedByGateway {
                name: name.clone(),
                number: *number,
            });
        }
        let mut held = self.held();
        let chosen = choose_ports(requested, |number| held.contains_key(&number));
        let numbers = chosen.map_err(|error| match error {
            InstanceStartError::PortInUse { name, number, by } => match held.get(&number) {
                Some(holders) => {
                    InstanceStartError::PortHeld { name, number, holder: holders.join(", ") }
                }
                None => InstanceStartError::PortInUse { name, number, by },
            },
            other => other,
        })?;
        add_holder(&mut held, instance, &numbers);
        drop(held);
        Ok(PortReservation { allocator: Arc::clone(self), instance: instance.to_owned(), numbers })
    }

    /// Changes whenever an instance lets its ports go.
    pub(crate) fn freed(&self) -> watch::Receiver<()> {
        self.freed.subscribe()
    }

    /// Holds the ports of an instance that runs already.
    pub(crate) fn reserve(
        self: &Arc<Self>,
        instance: &str,
        numbers: BTreeMap<String, u16>,
    ) -> PortReservation {
        add_holder(&mut self.held(), instance, &numbers);
        PortReservation { allocator: Arc::clone(self), instance: instance.to_owned(), numbers }
    }

    /// No code that may panic runs under this lock, so poison cannot mean a torn map.
    fn held(&self) -> MutexGuard<'_, BTreeMap<u16, Vec<String>>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn add_holder(
    held: &mut BTreeMap<u16, Vec<String>>,
    instance: &str,
    numbers: &BTreeMap<String, u16>,
) {
    for number in numbers.values() {
        held.entry(*number).or_default().push(instance.to_owned());
    }
}

impl Drop for PortReservation {
    fn drop(&mut self) {
        let mut held = self.allocator.held();
        for number in self.numbers.values() {
            if let Some(holders) = held.get_mut(number) {
                let index = holders.iter().position(|holder| *holder == self.instance);
                index.map(|index| holders.remove(index));
            }
        }
        held.retain(|_, holders| !holders.is_empty());
        drop(held);
        self.allocator.freed.send_replace(());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use synod_spec::Protocol;

    use super::*;

    #[test]
    fn port_stays_reserved_until_released() {
        let ports = Arc::new(PortAllocator::default());
        let wanted = [Port { name: "http".into(), number: None, protocol: Protocol::Http }];
        let chosen: Vec<_> =
            (0..2000).map(|_| ports.allocate("web-0-1", &wanted).unwrap()).collect();
        let numbers: BTreeSet<u16> = chosen.iter().map(|held| held.numbers["http"]).collect();
        assert_eq!(numbers.len(), chosen.len());
        // Taken up by another agent task while the first still has it.
        let again = ports.reserve("web-0-1", chosen[0].numbers.clone());
        drop(chosen);
        assert_eq!(ports.held().len(), 1);
        drop(again);
        assert!(ports.held().is_empty());
    }
}
