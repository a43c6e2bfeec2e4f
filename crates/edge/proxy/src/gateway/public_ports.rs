//! Opens the public listeners, and keeps the ports of TCP routes in step with the routes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use synod_routing::RoutingConfig;

use super::{InheritedListeners, RejectedObject};
use crate::{Proxy, ProxyBindError, PublicListener, PublicListeners};

pub(super) struct PublicPorts {
    listeners: PublicListeners,
    /// The listeners of TCP routes by name, each with its route.
    desired: BTreeMap<String, (PublicListener, String)>,
    open: BTreeSet<String>,
}

impl PublicPorts {
    /// Starts accepting on the HTTP and HTTPS listeners.
    pub(super) fn open(
        proxy: &Proxy,
        listeners: PublicListeners,
        inherited: &mut InheritedListeners,
    ) -> Result<Self, ProxyBindError> {
        for listener in &listeners.0 {
            let (name, address) = (listener.to_string(), listener.address);
            accept(proxy, listener, inherited).map_err(|source| ProxyBindError {
                name,
                address,
                source,
            })?;
        }
        Ok(Self { listeners, desired: BTreeMap::new(), open: BTreeSet::new() })
    }

    /// Closes the ports and connections of the TCP routes that `config` lacks.
    pub(super) fn set_routes(&mut self, proxy: &Proxy, config: &RoutingConfig) {
        self.desired.clear();
        for (_, route) in config.tcp_routes() {
            let Some(port) = route.public_port else { continue };
            for listener in self.listeners.for_tcp_route(port) {
                let object = format!("route {}/{}", route.app, route.spec.name);
                self.desired.insert(listener.to_string(), (listener, object));
            }
        }
        for stale in self.open.iter().filter(|name| !self.desired.contains_key(*name)) {
            proxy.close_listener(stale);
        }
        self.open.retain(|name| self.desired.contains_key(name));
    }

    /// Opens the ports of TCP routes. Returns the routes whose port cannot be bound.
    pub(super) fn sync(
        &mut self,
        proxy: &Proxy,
        inherited: &mut InheritedListeners,
    ) -> Vec<RejectedObject> {
        let mut rejected = Vec::new();
        for (name, (listener, object)) in &self.desired {
            if !self.open.contains(name)
                && let Err(error) = accept(proxy, listener, inherited)
            {
                let remedy = match error.kind() {
                    io::ErrorKind::PermissionDenied => "set `tcp` to a port above 1023",
                    _ => "free the port, or set `tcp` to another",
                };
                let reason = format!("cannot listen on {}: {error}; {remedy}", listener.address);
                rejected.push(RejectedObject { object: object.clone(), reason });
            } else {
                self.open.insert(name.clone());
            }
        }
        rejected
    }

    pub(super) fn has_unbound(&self) -> bool {
        self.open.len() < self.desired.len()
    }
}

/// Accepts on the inherited socket for the listener's address, or else on a new one.
fn accept(
    proxy: &Proxy,
    listener: &PublicListener,
    inherited: &mut InheritedListeners,
) -> io::Result<()> {
    let socket = listener.take_socket(inherited).map_or_else(|| listener.bind(), Ok)?;
    proxy.accept_on(&listener.to_string(), socket).map(drop)
}
