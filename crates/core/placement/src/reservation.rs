//! The share of a node that an instance occupies.

use synod_spec::Service;

/// The resources and fixed ports that an instance holds on its node until it exits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reservation {
    /// In thousandths of a core.
    pub cpu_millis: u64,
    /// In bytes.
    pub memory: u64,
    pub ports: Vec<u16>,
}

impl Reservation {
    pub(crate) fn add(&mut self, other: &Self) {
        self.cpu_millis = self.cpu_millis.saturating_add(other.cpu_millis);
        self.memory = self.memory.saturating_add(other.memory);
        self.ports.extend(&other.ports);
    }

    #[must_use]
    pub fn of(service: &Service) -> Self {
        Self {
            cpu_millis: service.resources.cpu_millis.map_or(0, u64::from),
            memory: service.resources.memory.unwrap_or(0),
            ports: service.fixed_host_ports().collect(),
        }
    }
}
