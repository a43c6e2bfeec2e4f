//! The rules for choosing a service's nodes in a cluster.

use std::collections::BTreeMap;

/// Constraints on the nodes of a service. They have no effect outside a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// Conditions on a node's labels: `name`, `name=value` or `name!=value`.
    pub require: Vec<String>,
    /// The label over whose values instances are spread; `None` for [`Self::DEFAULT_SPREAD`].
    pub spread: Option<String>,
    /// The architecture of the image or artifact, such as `amd64`; `None` if any will do.
    /// `synod up` sets it.
    pub architecture: Option<String>,
    /// Whether the service is a daemon, with one instance on each matching node.
    pub per_node: bool,
}

impl Placement {
    pub const DEFAULT_SPREAD: &str = "zone";

    /// Returns the first condition of `require` that `labels` do not meet.
    #[must_use]
    pub fn unmet_condition(&self, labels: &BTreeMap<String, String>) -> Option<&str> {
        let has = |name: &str, value: &str| labels.get(name).is_some_and(|own| own == value);
        let is_met = |condition: &str| match condition.split_once('=') {
            None => labels.contains_key(condition),
            Some((name, value)) => match name.strip_suffix('!') {
                Some(name) => !has(name, value),
                None => has(name, value),
            },
        };
        self.require.iter().map(String::as_str).find(|condition| !is_met(condition))
    }
}
