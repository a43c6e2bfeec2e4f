//! The destinations that a node may ask another node to connect to.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddrV4};

/// Nodes of different versions exchange the text form, so words may only be appended to it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TunnelTarget {
    /// Any port of a container, ready or not, for another container of its app.
    Container { app: String, address: SocketAddrV4, caller: Ipv4Addr },
    /// A registered port of a ready instance. `service` is `<app>/<service>`.
    Instance { service: String, instance: String, port: u16 },
    /// The stable listener of a route on a gateway node.
    Route { listener: String },
}

impl TunnelTarget {
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Some(match *text.split(' ').collect::<Vec<_>>() {
            ["container", app, address, caller, ..] => Self::Container {
                app: app.to_owned(),
                address: address.parse().ok()?,
                caller: caller.parse().ok()?,
            },
            ["instance", service, instance, port, ..] => Self::Instance {
                service: service.to_owned(),
                instance: instance.to_owned(),
                port: port.parse().ok()?,
            },
            ["route", listener, ..] => Self::Route { listener: listener.to_owned() },
            _ => return None,
        })
    }
}

impl fmt::Display for TunnelTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Container { app, address, caller } => {
                write!(f, "container {app} {address} {caller}")
            }
            Self::Instance { service, instance, port } => {
                write!(f, "instance {service} {instance} {port}")
            }
            Self::Route { listener } => write!(f, "route {listener}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_form_is_stable_and_extensible() {
        for text in [
            "container shop 10.212.128.1:5432 10.212.128.2",
            "instance shop/web web-0-1 8080",
            "route shop/route/api",
        ] {
            assert_eq!(TunnelTarget::parse(text).unwrap().to_string(), text);
            assert_eq!(TunnelTarget::parse(&format!("{text} later")), TunnelTarget::parse(text));
        }
        for text in ["", "route", "instance shop/web web-0-1 65536", "127.0.0.1:22"] {
            assert_eq!(TunnelTarget::parse(text), None, "{text}");
        }
    }
}
