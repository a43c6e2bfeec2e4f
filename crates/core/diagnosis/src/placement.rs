//! Instances that wait for a node of a cluster.

use synod_placement::Instance;

use crate::root_cause::RootCause;
use crate::{Reason, ServiceFacts};

/// The beginnings of the wait reasons of instances that fit no node.
const UNPLACED: [&str; 3] = ["0 of ", "must run on node ", "needs files on both "];

/// Returns a cause if an instance's node is away, or if no node fits it.
pub(crate) fn placement_cause(service: &ServiceFacts) -> Option<RootCause<'_>> {
    service.instances.iter().find_map(|(instance, _)| {
        let (rule, description, remedy) = explain(instance)?;
        Some(RootCause {
            has_impact: true,
            reasons: vec![Reason::new(format!("{} is waiting", instance.id), "synod node ls")],
            ..RootCause::new(service, rule, description, &remedy)
        })
    })
}

/// Returns a rule, a description and a remedy. A wait reason may end with its own remedy.
fn explain(instance: &Instance) -> Option<(&'static str, &str, String)> {
    if instance.waits_for_node() {
        let reason = instance.wait_reasons.last()?;
        let (description, other) = reason.split_once("; ").unwrap_or((reason, "remove it"));
        return Some(("node-away", description, format!("restore the node; otherwise, {other}")));
    }
    let is_unplaced = |reason: &&String| UNPLACED.iter().any(|start| reason.starts_with(start));
    let reason = instance.wait_reasons.iter().find(is_unplaced)?;
    let default = "add or label a node, or change `resources`, `ports` or `place` in the manifest";
    let (description, remedy) = reason.split_once("; ").unwrap_or((reason, default));
    Some(("unplaced", description, remedy.to_owned()))
}
