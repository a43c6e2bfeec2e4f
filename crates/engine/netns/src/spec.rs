//! The network settings of one container.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::address::HOST_ADDRESS;

/// The value in `hosts` that stands for this machine.
const HOST: &str = "host";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkSpec {
    pub data_dir: PathBuf,
    pub app: String,
    /// The instance's virtual address.
    pub address: Ipv4Addr,
    pub hostname: String,
    /// The manifest's `hosts`, whose values are IP addresses or `host`.
    pub hosts: BTreeMap<String, String>,
    /// Set if the data plane decides the outgoing connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesh: Option<MeshMember>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshMember {
    pub service: String,
    /// Whether incoming connections go to `127.0.0.1`, where plain processes listen.
    pub listens_on_loopback: bool,
}

impl NetworkSpec {
    /// Returns the contents of the container's `/etc/hosts`.
    #[must_use]
    pub fn hosts_file(&self) -> String {
        // Incoming connections use IPv4, so a process must not bind `localhost` to `::1`.
        let ipv6_name = if self.listens_on_loopback() { "" } else { "localhost " };
        let mut text =
            format!("127.0.0.1\tlocalhost\n::1\t{ipv6_name}ip6-localhost ip6-loopback\n");
        for (name, value) in &self.hosts {
            let address = if value == HOST { &HOST_ADDRESS.to_string() } else { value };
            text += &format!("{address}\t{name}\n");
        }
        text + &format!("{}\t{}\n", self.address, self.hostname)
    }

    pub(crate) fn listens_on_loopback(&self) -> bool {
        self.mesh.as_ref().is_some_and(|mesh| mesh.listens_on_loopback)
    }

    /// Returns whether the container may connect to all of the host's loopback ports.
    pub(crate) fn opens_host(&self) -> bool {
        self.hosts.values().any(|value| value == HOST)
    }
}
