//! The ports of a node's instances.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use synod_spec::Port;
use tokio::sync::watch;

use crate::start_check::{StartError, choose_ports};

/// The ports that instances have, with the names of those that have each: a fixed one may for a moment
/// belong to two.
#[derive(Debug, Default)]
pub(crate) struct Ports {
    /// The gateway's own, if there is one.
    gateway: Option<u16>,
    held: Mutex<BTreeMap<u16, Vec<String>>>,
    /// Told whenever some are let go.
    freed: watch::Sender<()>,
}

/// Ports of one instance, kept from others until this is dropped.
#[derive(Debug)]
pub(crate) struct HeldPorts {
    ports: Arc<Ports>,
    instance: String,
    pub(crate) numbers: BTreeMap<String, u16>,
}

impl Ports {
    pub(crate) fn new(gateway: Option<u16>) -> Self {
        Self { gateway, ..Self::default() }
    }

    /// Chooses ports that no other instance has, and holds them at once: it may be long until the
    /// instance listens, and till then the system would give them to the next that asks.
    ///
    /// # Errors
    /// `PortHeld` when another instance listens at a fixed one.
    pub(crate) fn choose(
        self: &Arc<Self>,
        instance: &str,
        wanted: &[Port],
    ) -> Result<HeldPorts, StartError> {
        let is_gateways = |port: &&Port| port.number.is_some() && port.number == self.gateway;
        if let Some(Port { name, number: Some(number), .. }) = wanted.iter().find(is_gateways) {
            return Err(StartError::PortOfGateway { name: name.clone(), number: *number });
        }
        let mut held = self.held();
        let chosen = choose_ports(wanted, |number| held.contains_key(&number));
        let numbers = chosen.map_err(|error| match error {
            StartError::PortTaken { name, number, by } => match held.get(&number) {
                Some(holders) => StartError::PortHeld { name, number, holder: holders.join(", ") },
                None => StartError::PortTaken { name, number, by },
            },
            other => other,
        })?;
        note(&mut held, instance, &numbers);
        drop(held);
        Ok(HeldPorts { ports: Arc::clone(self), instance: instance.to_owned(), numbers })
    }

    /// Changes whenever an instance lets its ports go.
    pub(crate) fn freed(&self) -> watch::Receiver<()> {
        self.freed.subscribe()
    }

    /// Holds the ports of an instance that runs already.
    pub(crate) fn hold(
        self: &Arc<Self>,
        instance: &str,
        numbers: BTreeMap<String, u16>,
    ) -> HeldPorts {
        note(&mut self.held(), instance, &numbers);
        HeldPorts { ports: Arc::clone(self), instance: instance.to_owned(), numbers }
    }

    /// No code that may panic runs under this lock, so poison cannot mean a torn map.
    fn held(&self) -> MutexGuard<'_, BTreeMap<u16, Vec<String>>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn note(held: &mut BTreeMap<u16, Vec<String>>, instance: &str, numbers: &BTreeMap<String, u16>) {
    for number in numbers.values() {
        held.entry(*number).or_default().push(instance.to_owned());
    }
}

impl Drop for HeldPorts {
    fn drop(&mut self) {
        let mut held = self.ports.held();
        for number in self.numbers.values() {
            if let Some(holders) = held.get_mut(number) {
                let own = holders.iter().position(|holder| *holder == self.instance);
                own.map(|own| holders.remove(own));
            }
        }
        held.retain(|_, holders| !holders.is_empty());
        drop(held);
        self.ports.freed.send_replace(());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use synod_spec::Protocol;

    use super::*;

    #[test]
    fn a_port_is_chosen_once_until_it_is_let_go() {
        let ports = Arc::new(Ports::default());
        let wanted = [Port { name: "http".into(), number: None, protocol: Protocol::Http }];
        let chosen: Vec<_> = (0..2000).map(|_| ports.choose("web-0-1", &wanted).unwrap()).collect();
        let numbers: BTreeSet<u16> = chosen.iter().map(|held| held.numbers["http"]).collect();
        assert_eq!(numbers.len(), chosen.len());
        // Taken up by another agent task while the first still has it.
        let again = ports.hold("web-0-1", chosen[0].numbers.clone());
        drop(chosen);
        assert_eq!(ports.held().len(), 1);
        drop(again);
        assert!(ports.held().is_empty());
    }
}
