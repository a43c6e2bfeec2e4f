//! The registry entry of a running instance.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};
use synod_controller::VersionedRecord;
use synod_spec::Protocol;
use synod_store::KeyRange;

use crate::RegistrationKey;
use crate::keys::REGISTRY_PREFIX;

/// A running instance's address, ports and health.
///
/// The store and REST use the same JSON, which is compatible with release 0.1.0. A new field needs
/// a default, and unknown fields are ignored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Registration {
    /// The app.
    pub app: String,
    /// The service.
    pub service: String,
    /// The instance's id.
    pub instance: String,
    /// The node it runs on.
    pub node: String,
    /// The job's version that it runs.
    pub version: String,
    /// The IP address that the instance listens on.
    pub address: IpAddr,
    /// Its ports by name.
    pub ports: BTreeMap<String, RegisteredPort>,
    /// Whether to send it requests.
    pub health: InstanceHealth,
    /// The time of registration, in milliseconds since the Unix epoch.
    pub since_ms: u64,
}

impl Registration {
    #[must_use]
    pub fn key(&self) -> RegistrationKey {
        RegistrationKey::new(&self.app, &self.service, &self.instance)
    }

    /// Returns the socket address of the named port, if the instance has it.
    #[must_use]
    pub fn socket_addr(&self, port: &str) -> Option<SocketAddr> {
        self.ports.get(port).map(|port| SocketAddr::new(self.address, port.number))
    }
}

/// A port that an instance listens on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RegisteredPort {
    /// The port number.
    pub number: u16,
    /// The protocol that the port serves.
    #[serde(with = "ProtocolRepr")]
    pub protocol: Protocol,
}

/// The serialized name of a protocol. A new protocol does not compile until it is listed here.
#[derive(Serialize, Deserialize)]
#[cfg_attr(
    feature = "schema",
    derive(schemars::JsonSchema),
    schemars(rename = "RegisteredProtocol")
)]
#[serde(remote = "Protocol", rename_all = "kebab-case")]
enum ProtocolRepr {
    Grpc,
    Http,
    Tcp,
}

/// Whether to send an instance requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "RegisteredHealth"))]
#[serde(rename_all = "kebab-case")]
pub enum InstanceHealth {
    /// The instance is about to stop. It gets no new requests, and may finish those in flight.
    Draining,
    /// The instance's readiness probe fails.
    Failing,
    /// The instance accepts requests.
    Passing,
}

impl VersionedRecord for Registration {
    type Key = RegistrationKey;

    fn parse_key(key: &str) -> Option<RegistrationKey> {
        let mut names = key.strip_prefix(REGISTRY_PREFIX)?.split('/');
        let key = RegistrationKey::new(names.next()?, names.next()?, names.next()?);
        names.next().is_none().then_some(key)
    }

    fn check(&self, key: &RegistrationKey) -> Result<(), String> {
        if self.key() == *key {
            return Ok(());
        }
        Err(format!("it is the registration of {}", self.key()))
    }
}

/// Selects registrations. A field that is `None` matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegistryFilter {
    pub app: Option<String>,
    /// Matches services of this name in any app, unless `app` is also set.
    pub service: Option<String>,
}

impl RegistryFilter {
    #[must_use]
    pub fn all() -> Self {
        Self::default()
    }

    pub fn app(app: impl Into<String>) -> Self {
        Self { app: Some(app.into()), service: None }
    }

    pub fn service(app: impl Into<String>, service: impl Into<String>) -> Self {
        Self { app: Some(app.into()), service: Some(service.into()) }
    }

    #[must_use]
    pub fn matches(&self, key: &RegistrationKey) -> bool {
        self.app.as_ref().is_none_or(|app| *app == key.app)
            && self.service.as_ref().is_none_or(|service| *service == key.service)
    }

    /// Returns the smallest key range that contains all matches.
    pub(crate) fn range(&self) -> KeyRange {
        KeyRange::prefix(match (&self.app, &self.service) {
            (Some(app), Some(service)) => format!("{REGISTRY_PREFIX}{app}/{service}/"),
            (Some(app), None) => format!("{REGISTRY_PREFIX}{app}/"),
            (None, _) => REGISTRY_PREFIX.into(),
        })
    }
}
