//! The images and artifacts that garbage collection must keep.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use synod_controller::VersionedRecord;
use synod_jobs::{AppRecord, keys};
use synod_store::KeyValue;

use crate::{ReleaseError, ReleaseManifest};

/// The digests of images and artifacts, each with its users as `APP/SERVICE`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UsedDigests {
    /// The digests of the applied apps.
    pub current: BTreeMap<String, BTreeSet<String>>,
    /// The digests of the retained releases, also of apps that are down.
    pub releases: BTreeMap<String, BTreeSet<String>>,
}

impl UsedDigests {
    /// Adds an app's record or a release's manifest.
    pub(crate) fn add(&mut self, kv: &KeyValue) -> Result<(), ReleaseError> {
        let (app, users) = if kv.key.to_text_lossy().starts_with(keys::APPS) {
            (keys::decode::<AppRecord>(kv)?.app, &mut self.current)
        } else {
            (ReleaseManifest::from_key_value(kv)?.1.app, &mut self.releases)
        };
        for (name, service) in &app.services {
            for digest in service.digests() {
                users.entry(digest.to_owned()).or_default().insert(format!("{}/{name}", app.name));
            }
        }
        Ok(())
    }
}
