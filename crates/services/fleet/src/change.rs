//! Decides whether a node may be changed or removed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use synod_nodes::{NodeRecord, Scheduling};

use crate::state::FleetState;
use crate::{FleetError, NodeInstance, NodeSummary};

const LABELS_MAX: usize = 64;
const LABEL_BYTES_MAX: usize = 63;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct NodeChange {
    /// The labels to set. `null` removes a label.
    pub labels: BTreeMap<String, Option<String>>,
    pub scheduling: Option<Scheduling>,
    /// Drain the node although data stays on it.
    pub force: bool,
}

impl NodeChange {
    pub(crate) fn apply(&self, node: &NodeSummary) -> Result<NodeRecord, FleetError> {
        if self.scheduling == Some(Scheduling::Draining) && !self.force {
            check_no_data(node)?;
        }
        let mut record = node.record.clone();
        record.scheduling = self.scheduling.unwrap_or(record.scheduling);
        for (key, value) in &self.labels {
            record.labels.remove(key);
            let Some(value) = value else { continue };
            check_label(key, value, record.labels.len())
                .map_err(|reason| FleetError::InvalidLabel { key: key.clone(), reason })?;
            record.labels.insert(key.clone(), value.clone());
        }
        Ok(record)
    }
}

fn check_label(key: &str, value: &str, others: usize) -> Result<(), &'static str> {
    let is_valid = |text: &str| {
        (1..=LABEL_BYTES_MAX).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte))
    };
    if !is_valid(key) || !is_valid(value) {
        Err("a key and a value each have 1 to 63 letters, digits, `-`, `_`, `.` or `/`")
    } else if key == NodeRecord::GATEWAY && !["true", "false"].contains(&value) {
        Err("its value is `true` or `false`")
    } else if others >= LABELS_MAX {
        Err("a node has at most 64 labels")
    } else {
        Ok(())
    }
}

fn check_no_data(node: &NodeSummary) -> Result<(), FleetError> {
    if node.data.is_empty() {
        return Ok(());
    }
    let slots = node.data.iter().map(ToString::to_string).collect();
    Err(FleetError::HasData { node: node.record.name.clone(), slots })
}

/// Fails if removing the node would abandon data, stop running instances, or replace a singleton
/// whose lease may not have expired yet.
pub(crate) fn check_removal(node: &NodeSummary, state: &FleetState) -> Result<(), FleetError> {
    check_no_data(node)?;
    let is_moving_singleton = |it: &NodeInstance| {
        !it.stays && state.job(&it.app, &it.service).is_some_and(|job| job.spec.singleton)
    };
    let blockers = node.instances.iter().filter(|it| node.live || is_moving_singleton(it));
    let instances: Vec<_> = blockers.map(|it| format!("{}/{}", it.app, it.id)).collect();
    if instances.is_empty() {
        return Ok(());
    }
    let name = &node.record.name;
    let effect = if node.live { "to stop them now" } else { "if the machine is off" };
    let mut remedy = format!("run `synod node drain {name}` first, or pass --force {effect}");
    if node.instances.iter().any(is_moving_singleton) {
        remedy.push_str("; with --force, a singleton can overlap with its replacement");
    }
    Err(FleetError::HasInstances { node: name.clone(), instances, remedy })
}

#[cfg(test)]
mod tests {
    use super::check_label;

    #[test]
    fn validates_labels() {
        assert_eq!(check_label("example.com/disk", "ssd_2", 63), Ok(()));
        assert_eq!(check_label("gateway", "false", 0), Ok(()));
        let long = "x".repeat(64);
        for (key, value) in [("", "a"), ("a", ""), ("a b", "c"), ("a", &long), ("gateway", "yes")] {
            assert!(check_label(key, value, 0).is_err(), "{key}={value}");
        }
        assert!(check_label("a", "b", 64).is_err());
    }
}
