//! One running instance, as others find it.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};
use synod_controller::VersionedRecord;
use synod_spec::Protocol;
use synod_store::KeyRange;

use crate::RegistrationKey;
use crate::keys::REGISTRY;

/// One running instance: where it listens and whether to send it requests.
///
/// So it stands in the store, in JSON, and in the answers of REST, as the first release wrote it. Fields
/// may be added, with a default for registrations of earlier releases; later ones are passed over.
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
    /// Where its ports are.
    pub address: IpAddr,
    /// Its ports by name.
    pub ports: BTreeMap<String, RegisteredPort>,
    /// Whether to send it requests.
    pub health: InstanceHealth,
    /// When it was registered, in milliseconds since the Unix epoch.
    pub since_ms: u64,
}

impl Registration {
    /// What the registration is known by.
    #[must_use]
    pub fn key(&self) -> RegistrationKey {
        RegistrationKey::new(&self.app, &self.service, &self.instance)
    }

    /// The address and number of a port; `None` when the instance has no port of that name.
    #[must_use]
    pub fn socket_addr(&self, port: &str) -> Option<SocketAddr> {
        self.ports.get(port).map(|port| SocketAddr::new(self.address, port.number))
    }
}

/// A port that an instance listens on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RegisteredPort {
    /// The number.
    pub number: u16,
    /// What is spoken there.
    #[serde(with = "ProtocolRepr")]
    pub protocol: Protocol,
}

/// How a protocol is written down. A new one does not compile until it has its word.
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
    /// It is about to end: no new requests, those under way may finish.
    Draining,
    /// Its readiness probe fails.
    Failing,
    /// It takes requests.
    Passing,
}

impl VersionedRecord for Registration {
    type Key = RegistrationKey;

    fn parse_key(key: &str) -> Option<RegistrationKey> {
        let mut names = key.strip_prefix(REGISTRY)?.split('/');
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

/// Which registrations to see; what is `None` does not narrow.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegistryFilter {
    /// Only those of this app.
    pub app: Option<String>,
    /// Only those of services of this name, in any app unless `app` is given too.
    pub service: Option<String>,
}

impl RegistryFilter {
    /// Everything.
    #[must_use]
    pub fn all() -> Self {
        Self::default()
    }

    /// The instances of all services of an app.
    pub fn app(app: impl Into<String>) -> Self {
        Self { app: Some(app.into()), service: None }
    }

    pub fn service(app: impl Into<String>, service: impl Into<String>) -> Self {
        Self { app: Some(app.into()), service: Some(service.into()) }
    }

    /// Whether the registration is one to see.
    #[must_use]
    pub fn matches(&self, key: &RegistrationKey) -> bool {
        self.app.as_ref().is_none_or(|app| *app == key.app)
            && self.service.as_ref().is_none_or(|service| *service == key.service)
    }

    /// The smallest range of keys that holds all that match.
    pub(crate) fn range(&self) -> KeyRange {
        KeyRange::prefix(match (&self.app, &self.service) {
            (Some(app), Some(service)) => format!("{REGISTRY}{app}/{service}/"),
            (Some(app), None) => format!("{REGISTRY}{app}/"),
            (None, _) => REGISTRY.into(),
        })
    }
}
