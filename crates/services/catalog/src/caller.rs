//! Decides at which address a caller reaches an instance.

use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{CatalogInstance, CatalogNode, CatalogView};

/// The source address of the connections that shims relay for containers.
const CONTAINER_SOURCE: Ipv4Addr = Ipv4Addr::new(127, 212, 0, 1);
/// The address at which a container reaches its machine's loopback ports.
const CONTAINER_HOST: Ipv4Addr = Ipv4Addr::new(10, 212, 0, 1);

/// The origin of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The node that received the query.
    pub node: Arc<str>,
    pub location: CallerLocation,
}

/// A caller's location, relative to the node that it asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CallerLocation {
    SameMachine,
    Container,
    OtherMachine,
}

impl CallerLocation {
    /// Classifies a connection by the addresses of its two ends.
    #[must_use]
    pub fn of(peer: IpAddr, local: IpAddr) -> Self {
        let peer = peer.to_canonical();
        if peer == CONTAINER_SOURCE {
            Self::Container
        } else if peer.is_loopback() || peer == local.to_canonical() {
            Self::SameMachine
        } else {
            Self::OtherMachine
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedAddress<'a> {
    /// An IP address or a host name.
    pub host: Cow<'a, str>,
    pub port: u16,
}

impl Caller {
    /// Returns the address to list an instance at, or `None` if the caller cannot reach it.
    #[must_use]
    pub fn address_of<'a>(
        &self,
        view: &'a CatalogView,
        instance: CatalogInstance<'a>,
    ) -> Option<ListedAddress<'a>> {
        let host = instance.host();
        if let Some(managed) = &instance.service.managed
            && (is_loopback(host) || is_container(host))
        {
            if self.location == CallerLocation::OtherMachine {
                let published = managed.published?;
                let host = if published.ip().is_unspecified() {
                    // Every node opens a published port.
                    let mut nodes =
                        [Some(instance.node), view.node(&self.node)].into_iter().flatten();
                    nodes.find_map(|node| self.node_address(view, node))?
                } else {
                    published.ip().to_string().into()
                };
                return Some(ListedAddress { host, port: published.port() });
            }
            if let Some(stable) = managed.stable_addresses.get(&*self.node) {
                let host = self.translate_loopback(stable.ip().to_string().into())?;
                return Some(ListedAddress { host, port: stable.port() });
            }
            if is_container(host) || instance.node.name != *self.node {
                return None;
            }
        }
        Some(ListedAddress {
            host: self.host_on(view, instance.node, host)?,
            port: instance.service.port,
        })
    }

    /// Returns the address to list a node at, or `None` if the caller cannot reach it.
    #[must_use]
    pub fn node_address<'a>(
        &self,
        view: &CatalogView,
        node: &'a CatalogNode,
    ) -> Option<Cow<'a, str>> {
        self.host_on(view, node, &node.address).filter(|host| !host.is_empty())
    }

    /// Translates a `host` that was registered on `node`. Nodes count as one machine if they have
    /// the same address, or if `node` has a loopback address.
    #[must_use]
    pub fn host_on<'a>(
        &self,
        view: &CatalogView,
        node: &CatalogNode,
        host: &'a str,
    ) -> Option<Cow<'a, str>> {
        if !is_loopback(host) {
            return Some(host.into());
        }
        let is_this_machine = is_loopback(&node.address)
            || view.node(&self.node).is_some_and(|asked| asked.address == node.address);
        self.translate_loopback(host.into()).filter(|_| is_this_machine)
    }

    fn translate_loopback<'a>(&self, host: Cow<'a, str>) -> Option<Cow<'a, str>> {
        match self.location {
            CallerLocation::SameMachine => Some(host),
            CallerLocation::Container => Some(CONTAINER_HOST.to_string().into()),
            CallerLocation::OtherMachine => None,
        }
    }
}

/// Returns whether a connection to `host` stays on the machine that makes it.
pub(crate) fn is_loopback(host: &str) -> bool {
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) => ip.to_canonical().is_loopback() || ip.is_unspecified(),
        Err(_) => {
            let last_label = host.trim_end_matches('.').rsplit('.').next();
            last_label.is_some_and(|label| label.eq_ignore_ascii_case("localhost"))
        }
    }
}

pub(crate) fn is_container(host: &str) -> bool {
    host.parse::<Ipv4Addr>().is_ok_and(|ip| ip.octets()[..2] == CONTAINER_HOST.octets()[..2])
}
