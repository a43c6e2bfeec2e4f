//! The meshes that Synod can use, and the settings that put a Pod into one.

use std::str::FromStr;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use synod_spec::MeshMode;

/// The ports on which Synod's Pods call each other, with their own TLS.
const NODE_PORTS: &str = "7979,7980";

/// The part of a cluster that enforces an app's rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MeshProvider {
    Istio,
    Linkerd,
    NetworkPolicy,
}

impl MeshProvider {
    pub const ALL: [Self; 3] = [Self::Istio, Self::Linkerd, Self::NetworkPolicy];
    /// The values of `--mesh`.
    pub const CHOICES: [&str; 4] = ["istio", "linkerd", "network-policy", "none"];

    #[must_use]
    pub fn name(self) -> &'static str {
        Self::CHOICES[self as usize]
    }

    /// Returns whether Pods have a proxy, whose identity is their `ServiceAccount`.
    #[must_use]
    pub fn has_sidecars(self) -> bool {
        self != Self::NetworkPolicy
    }

    /// Gives a server or gateway an identity for its calls to apps. Incoming connections bypass the
    /// proxy, which would hide the client's address from `allow`, `deny` and rate limits.
    pub fn inject_outbound(self, metadata: &mut Value) {
        self.inject(metadata);
        match self {
            Self::Istio => {
                // Other proxies would otherwise start TLS, which nothing here terminates.
                metadata["labels"]["security.istio.io/tlsMode"] = "disabled".into();
                let annotations = &mut metadata["annotations"];
                annotations["traffic.sidecar.istio.io/includeInboundPorts"] = "".into();
                annotations["traffic.sidecar.istio.io/excludeOutboundPorts"] = NODE_PORTS.into();
            }
            Self::Linkerd => {
                let annotations = &mut metadata["annotations"];
                // A `tcp` route may open any of these.
                annotations["config.linkerd.io/skip-inbound-ports"] = "1024-65535".into();
                annotations["config.linkerd.io/skip-outbound-ports"] = NODE_PORTS.into();
            }
            Self::NetworkPolicy => {}
        }
    }

    pub(crate) fn inject_service(self, metadata: &mut Value, mode: MeshMode) {
        self.inject(metadata);
        if self == Self::Linkerd {
            metadata["annotations"]["config.linkerd.io/default-inbound-policy"] =
                if mode == MeshMode::Audit { "audit" } else { "deny" }.into();
        }
    }

    /// A native sidecar starts before the program and stops after it, so a Job can complete.
    fn inject(self, metadata: &mut Value) {
        match self {
            Self::Istio => {
                metadata["labels"]["sidecar.istio.io/inject"] = "true".into();
                metadata["annotations"]["sidecar.istio.io/nativeSidecar"] = "true".into();
            }
            Self::Linkerd => {
                let annotations = &mut metadata["annotations"];
                annotations["linkerd.io/inject"] = "enabled".into();
                annotations["config.alpha.linkerd.io/proxy-enable-native-sidecar"] = "true".into();
            }
            Self::NetworkPolicy => {}
        }
    }
}

impl FromStr for MeshProvider {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        Self::ALL.into_iter().find(|provider| provider.name() == text).ok_or(())
    }
}
