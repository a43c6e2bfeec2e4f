//! The options of an installation. They are saved in the namespace, so that an upgrade keeps them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use synod_k8s::{Installation, MeshProvider};
use synod_operation::{Failure, FailureKind};

/// The name of the `ConfigMap` with the settings, and of the Secret with the confidential ones.
pub(crate) const SETTINGS: &str = "synod-settings";
pub(crate) const SETTINGS_KEY: &str = "settings.json";
pub(crate) const ACME_CA: &str = "SYNOD_ACME_CA";
pub(crate) const GATEWAY_VARIABLES: [&str; 2] = ["SYNOD_LOG", "SYNOD_TRUSTED_PROXIES"];
const SERVER_VARIABLES: [&str; 6] = [
    ACME_CA,
    "SYNOD_ACME_DIRECTORY",
    "SYNOD_ACME_EMAIL",
    "SYNOD_ALERT_AFTER",
    "SYNOD_OTLP_COMPRESSION",
    "SYNOD_OTLP_ENDPOINT",
];
const SECRET_VARIABLES: [&str; 3] =
    ["SYNOD_ALERT_AUTHORIZATION", "SYNOD_ALERT_WEBHOOK", "SYNOD_OTLP_HEADERS"];

#[derive(Clone, Serialize, Deserialize)]
#[serde(default)]
pub struct InstallSettings {
    pub image: String,
    pub servers: u16,
    pub gateways: u16,
    /// Each Pod's CPU request, in thousandths of a core.
    pub cpu_millis: u32,
    /// The size of each server's volume.
    pub storage: String,
    /// The user and group of Synod's Pods.
    pub uid: u32,
    /// Its namespace stays empty, because each Pod knows its own.
    pub installation: Installation,
    /// The daemons' variables. `SYNOD_ACME_CA` holds the file's content.
    pub variables: BTreeMap<String, String>,
    /// The confidential variables that this run changes.
    #[serde(skip)]
    pub secrets: BTreeMap<String, String>,
}

impl Default for InstallSettings {
    fn default() -> Self {
        Self {
            image: String::new(),
            servers: 1,
            gateways: 2,
            cpu_millis: 100,
            storage: "10Gi".into(),
            uid: 65532,
            installation: Installation::default(),
            variables: BTreeMap::new(),
            secrets: BTreeMap::new(),
        }
    }
}

impl InstallSettings {
    /// Applies `NAME=VALUE`. An empty value is kept, because it resets the daemon's saved one.
    pub fn set(&mut self, assignment: &str) -> Result<(), Failure> {
        let usage = |message| Failure::new(FailureKind::Usage, message);
        let known = [&SERVER_VARIABLES[..], &SECRET_VARIABLES, &GATEWAY_VARIABLES].concat();
        let (name, value) =
            assignment.split_once('=').filter(|(name, _)| known.contains(name)).ok_or_else(
                || usage(format!("--set takes NAME=VALUE, with one of {}", known.join(", "))),
            )?;
        let value = if name == ACME_CA && !value.is_empty() {
            std::fs::read_to_string(value)
                .map_err(|error| usage(format!("{name}: cannot read {value}: {error}")))?
        } else {
            value.to_owned()
        };
        let table =
            if SECRET_VARIABLES.contains(&name) { &mut self.secrets } else { &mut self.variables };
        table.insert(name.to_owned(), value);
        Ok(())
    }

    pub(crate) fn has_sidecars(&self) -> bool {
        self.installation.mesh.is_some_and(MeshProvider::has_sidecars)
    }

    /// Fails if the volumes of a cluster with the settings `old` would not work with these.
    pub(crate) fn check_change(&self, old: &Self) -> Result<(), Failure> {
        let message = if self.servers < old.servers {
            format!(
                "the cluster has {} servers, and fewer would have no quorum; restore a backup into \
                 a new installation",
                old.servers
            )
        } else if self.uid != old.uid {
            format!("--uid cannot change, because the servers' files belong to user {}", old.uid)
        } else if self.storage != old.storage {
            format!(
                "--storage cannot change from {}; enlarge the servers' claims with `kubectl edit pvc`",
                old.storage
            )
        } else {
            return Ok(());
        };
        Err(Failure::new(FailureKind::Conflict, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saves_only_known_and_public_variables() {
        let mut settings = InstallSettings::default();
        settings.set("SYNOD_OTLP_HEADERS=key=hidden").unwrap();
        settings.set("SYNOD_ACME_EMAIL=a@example.com").unwrap();
        assert!(settings.set("SYNOD_DATA_DIR=/").is_err() && settings.set("SYNOD_LOG").is_err());
        assert_eq!(settings.secrets["SYNOD_OTLP_HEADERS"], "key=hidden");
        let saved = serde_json::to_string(&settings).unwrap();
        assert!(saved.contains("a@example.com") && !saved.contains("hidden"));
    }

    #[test]
    fn cluster_grows_but_does_not_shrink() {
        let one = InstallSettings::default();
        let three = InstallSettings { servers: 3, ..one.clone() };
        assert!(three.check_change(&one).is_ok() && one.check_change(&three).is_err());
    }
}
