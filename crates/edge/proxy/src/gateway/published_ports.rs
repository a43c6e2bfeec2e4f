//! Keeps a TCP listener open for each address in a port's `publish`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;

use super::{InheritedListeners, RejectedObject};
use crate::Proxy;

pub(super) struct PublishedPort {
    pub(super) address: SocketAddr,
    /// As `app/service`.
    pub(super) service: String,
}

/// Both collections are keyed by the listener's name.
#[derive(Default)]
pub(super) struct PublishedPorts {
    desired: BTreeMap<String, PublishedPort>,
    open: BTreeSet<String>,
}

impl PublishedPorts {
    /// Closes the listeners and connections that `desired` lacks.
    pub(super) fn set(&mut self, proxy: &Proxy, desired: BTreeMap<String, PublishedPort>) {
        for stale in self.desired.keys().filter(|name| !desired.contains_key(*name)) {
            self.open.remove(stale);
            proxy.close_listener(stale);
        }
        self.desired = desired;
    }

    /// Opens the missing listeners. Returns the ports that cannot be bound.
    pub(super) fn sync(
        &mut self,
        proxy: &Proxy,
        inherited: &mut InheritedListeners,
    ) -> Vec<RejectedObject> {
        let mut rejected = Vec::new();
        for (name, port) in &self.desired {
            if self.open.contains(name) {
                continue;
            }
            let socket =
                inherited.remove(name).map_or_else(|| synod_sys::port::listen(port.address), Ok);
            match socket.and_then(|socket| proxy.accept_on(name, socket)) {
                Ok(_) => drop(self.open.insert(name.clone())),
                Err(error) => rejected.push(port.rejection(&error)),
            }
        }
        rejected
    }

    pub(super) fn has_unbound(&self) -> bool {
        self.open.len() < self.desired.len()
    }
}

impl PublishedPort {
    fn rejection(&self, error: &io::Error) -> RejectedObject {
        let remedy = match error.kind() {
            io::ErrorKind::AddrNotAvailable => "publish on an address of this machine",
            io::ErrorKind::PermissionDenied => {
                "publish a port above 1023, or lower the sysctl net.ipv4.ip_unprivileged_port_start"
            }
            _ => "free the port, or publish another",
        };
        RejectedObject {
            // `synod up` recognizes this prefix.
            object: format!("published port of {}", self.service),
            reason: format!("cannot listen on {}: {error}; {remedy}", self.address),
        }
    }
}
