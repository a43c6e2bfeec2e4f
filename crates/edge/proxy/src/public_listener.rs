//! The addresses at which the gateway faces the internet.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::str::FromStr;
use std::{fmt, io};

use synod_routing::PUBLIC_LISTENER;

const PROXY_PROTOCOL: &str = "?proxy-protocol";
const PUBLISHED: &str = "publish:";

/// Returns the name of a published port's listener. It includes the app, so that an app cannot take
/// over another's open port.
pub(crate) fn published_name(app: &str, address: SocketAddr) -> String {
    format!("{PUBLISHED}{app}@{address}")
}

/// A public listener. Its URL is also the name under which processes pass its socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublicListener {
    pub scheme: ListenerScheme,
    pub address: SocketAddr,
    /// Whether each connection starts with a PROXY protocol header.
    pub has_proxy_protocol: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerScheme {
    Http,
    Https,
    /// The port of a TCP route.
    Tcp,
}

impl PublicListener {
    /// Parses `SCHEME://ADDRESS:PORT[?proxy-protocol]`.
    #[must_use]
    pub fn parse(url: &str) -> Option<Self> {
        let bare = url.strip_suffix(PROXY_PROTOCOL);
        let (scheme, address) = bare.unwrap_or(url).split_once("://")?;
        let scheme = match scheme {
            "http" => ListenerScheme::Http,
            "https" => ListenerScheme::Https,
            "tcp" => ListenerScheme::Tcp,
            _ => return None,
        };
        Some(Self { scheme, address: address.parse().ok()?, has_proxy_protocol: bare.is_some() })
    }

    /// Returns the listener called `name` if other machines can reach it, so that limits apply.
    pub(crate) fn from_name(name: &str, address: SocketAddr) -> Option<Self> {
        if name.starts_with(PUBLISHED) && !address.ip().is_loopback() {
            return Some(Self { scheme: ListenerScheme::Tcp, address, has_proxy_protocol: false });
        }
        Self::parse(name)
    }

    /// # Errors
    /// Fails if the address is in use, privileged or not local.
    pub fn bind(&self) -> io::Result<TcpListener> {
        synod_sys::port::listen(self.address)
    }

    /// Removes the public socket with this address from `sockets`, whatever its scheme was.
    pub fn take_socket(&self, sockets: &mut BTreeMap<String, TcpListener>) -> Option<TcpListener> {
        let mut listeners = sockets.keys().filter_map(|name| Self::parse(name));
        let previous = listeners.find(|other| other.address == self.address)?;
        sockets.remove(&previous.to_string())
    }

    /// Returns the listener's name in the routing configuration.
    pub(crate) fn config_name(&self) -> String {
        match self.scheme {
            ListenerScheme::Http | ListenerScheme::Https => PUBLIC_LISTENER.to_owned(),
            ListenerScheme::Tcp => format!("tcp:{}", self.address.port()),
        }
    }

    /// Returns whether the two cannot be bound at the same time.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        let (a, b) = (self.address, other.address);
        let is_wildcard = a.ip().is_unspecified() || b.ip().is_unspecified();
        let shares_ip = a.ip() == b.ip() || is_wildcard && a.is_ipv4() == b.is_ipv4();
        shares_ip && a.port() == b.port() && a.port() != 0
    }
}

impl fmt::Display for PublicListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.scheme {
            ListenerScheme::Http => "http",
            ListenerScheme::Https => "https",
            ListenerScheme::Tcp => "tcp",
        };
        let option = if self.has_proxy_protocol { PROXY_PROTOCOL } else { "" };
        write!(f, "{scheme}://{}{option}", self.address)
    }
}

/// The HTTP and HTTPS listeners, written as a comma-separated list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PublicListeners(pub Vec<PublicListener>);

impl PublicListeners {
    /// Returns the port of the first listener with `scheme`.
    #[must_use]
    pub fn port(&self, scheme: ListenerScheme) -> Option<u16> {
        Some(self.0.iter().find(|listener| listener.scheme == scheme)?.address.port())
    }

    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        self.0.iter().map(PublicListener::to_string).collect()
    }

    /// Returns a TCP route's listeners, one for each IP address. One expects the PROXY protocol if
    /// all listeners on its address do.
    pub(crate) fn for_tcp_route(&self, port: u16) -> Vec<PublicListener> {
        let mut widest_first = self.0.clone();
        widest_first.sort_by_key(|listener| !listener.address.ip().is_unspecified());
        let mut merged = Vec::<PublicListener>::new();
        for mut listener in widest_first {
            listener.scheme = ListenerScheme::Tcp;
            listener.address.set_port(port);
            match merged.iter_mut().find(|other| other.overlaps(&listener)) {
                Some(other) if other.address == listener.address => {
                    other.has_proxy_protocol &= listener.has_proxy_protocol;
                }
                Some(_) => {}
                None => merged.push(listener),
            }
        }
        merged
    }
}

impl FromStr for PublicListeners {
    type Err = String;

    fn from_str(list: &str) -> Result<Self, String> {
        let mut listeners = Vec::new();
        for url in list.split(',').map(str::trim).filter(|url| !url.is_empty()) {
            let parsed = PublicListener::parse(url).filter(|it| it.scheme != ListenerScheme::Tcp);
            let listener = parsed.ok_or_else(|| {
                format!(
                    "{url:?} is not a listener; write http:// or https://, an IP address and a \
                     port, as in http://0.0.0.0:80 or https://[::]:443{PROXY_PROTOCOL}"
                )
            })?;
            if let Some(other) = listeners.iter().find(|other| listener.overlaps(other)) {
                return Err(format!("{other} and {listener} use the same port; remove one"));
            }
            listeners.push(listener);
        }
        Ok(Self(listeners))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_lists() {
        for list in [
            "",
            "http://0.0.0.0:80,http://[::]:80,https://[::1]:443?proxy-protocol",
            "http://127.0.0.1:0,https://127.0.0.1:0",
        ] {
            assert_eq!(list.parse::<PublicListeners>().unwrap().urls().join(","), list);
        }
        for (list, problem) in [
            ("0.0.0.0:80", "not a listener"),
            ("http://localhost:80", "not a listener"),
            ("http://0.0.0.0", "not a listener"),
            ("http://0.0.0.0:80?proxy", "not a listener"),
            ("tcp://0.0.0.0:80", "not a listener"),
            ("http://10.0.0.1:80, https://0.0.0.0:80", "same port"),
        ] {
            assert!(list.parse::<PublicListeners>().unwrap_err().contains(problem), "{list}");
        }
    }

    #[test]
    fn tcp_route_listens_once_on_each_address() {
        for (list, expected) in [
            ("http://10.0.0.1:1,http://0.0.0.0:2,http://[::1]:1", "tcp://0.0.0.0:9,tcp://[::1]:9"),
            ("http://[::1]:1,https://[::]:2?proxy-protocol", "tcp://[::]:9?proxy-protocol"),
            ("http://[::]:1?proxy-protocol,https://[::]:2", "tcp://[::]:9"),
        ] {
            let listeners = list.parse::<PublicListeners>().unwrap().for_tcp_route(9);
            assert_eq!(PublicListeners(listeners).urls().join(","), expected);
        }
    }
}
