//! Allocates ports to a node's instances.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use synod_spec::Port;
use tokio::sync::watch;

use crate::start_check::{InstanceStartError, choose_ports};

/// Maps reserved ports to their instances. A fixed port may briefly have two.
#[derive(Debug, Default)]
pub(crate) struct PortAllocator {
    /// The gateway's port, if any.
    gateway_port: Option<u16>,
    holders_by_port: Mutex<BTreeMap<u16, Vec<String>>>,
    /// Notified whenever ports are released.
    freed: watch::Sender<()>,
}

/// Reserves an instance's ports until dropped.
#[derive(Debug)]
pub(crate) struct PortReservation {
    allocator: Arc<PortAllocator>,
    instance: String,
    pub(crate) numbers: BTreeMap<String, u16>,
}

impl PortAllocator {
    pub(crate) fn new(gateway_port: Option<u16>) -> Self {
        Self { gateway_port, ..Self::default() }
    }

    /// Chooses unused ports and reserves them at once. The instance may take long to listen, and
    /// until then the kernel could hand them out again.
    ///
    /// # Errors
    /// Fails with `PortHeld` if another instance listens on a fixed port.
    pub(crate) fn allocate(
        self: &Arc<Self>,
        instance: &str,
        requested: &[Port],
    ) -> Result<PortReservation, InstanceStartError> {
        let is_gateway_port =
            |port: &&Port| port.number.is_some() && port.number == self.gateway_port;
        if let Some(Port { name, number: Some(number), .. }) =
            requested.iter().find(is_gateway_port)
        {
            return Err(InstanceStartError::PortUsedByGateway {
                name: name.clone(),
                number: *number,
            });
        }
        let mut held = self.lock_holders();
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

    /// Returns a receiver that is notified whenever ports are released.
    pub(crate) fn subscribe_to_releases(&self) -> watch::Receiver<()> {
        self.freed.subscribe()
    }

    /// Reserves the ports of an instance that is already running.
    pub(crate) fn reserve(
        self: &Arc<Self>,
        instance: &str,
        numbers: BTreeMap<String, u16>,
    ) -> PortReservation {
        add_holder(&mut self.lock_holders(), instance, &numbers);
        PortReservation { allocator: Arc::clone(self), instance: instance.to_owned(), numbers }
    }

    /// Ignores poisoning, because nothing that can panic runs under this lock.
    fn lock_holders(&self) -> MutexGuard<'_, BTreeMap<u16, Vec<String>>> {
        self.holders_by_port.lock().unwrap_or_else(PoisonError::into_inner)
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
        let mut held = self.allocator.lock_holders();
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
        let wanted = [Port {
            name: "http".into(),
            number: None,
            protocol: Protocol::Http,
            publish: Vec::new(),
        }];
        let chosen: Vec<_> =
            (0..2000).map(|_| ports.allocate("web-0-1", &wanted).unwrap()).collect();
        let numbers: BTreeSet<u16> = chosen.iter().map(|held| held.numbers["http"]).collect();
        assert_eq!(numbers.len(), chosen.len());
        // A second task adopts the instance while the first still holds its port.
        let again = ports.reserve("web-0-1", chosen[0].numbers.clone());
        drop(chosen);
        assert_eq!(ports.lock_holders().len(), 1);
        drop(again);
        assert!(ports.lock_holders().is_empty());
    }
}
