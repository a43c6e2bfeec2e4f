//! The record that ties a slot to the node that has its data.

use serde::{Deserialize, Serialize};
use synod_controller::VersionedRecord;

/// The node that has the data directory and the volumes of a slot. The control loop writes it with
/// the slot's first placement in a cluster, and never deletes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataBinding {
    pub node: String,
}

/// The key of a [`DataBinding`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DataSlot {
    pub app: String,
    pub service: String,
    pub slot: u32,
}

impl DataBinding {
    /// The key prefix in the keyspace `synod`.
    pub const PREFIX: &str = "data-slots/";

    #[must_use]
    pub fn key(app: &str, service: &str, slot: u32) -> String {
        format!("{}{app}/{service}/{slot}", Self::PREFIX)
    }
}

impl VersionedRecord for DataBinding {
    type Key = DataSlot;

    fn parse_key(key: &str) -> Option<DataSlot> {
        let (app, rest) = key.strip_prefix(Self::PREFIX)?.split_once('/')?;
        let (service, slot) = rest.split_once('/')?;
        Some(DataSlot {
            app: app.to_owned(),
            service: service.to_owned(),
            slot: slot.parse().ok()?,
        })
    }
}
