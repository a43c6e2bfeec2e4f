//! The steps of a rollout that an apply starts.

use std::fmt;

use serde::{Deserialize, Serialize};
use synod_spec::{BasisPoints, RolloutPolicy};
use synod_text::format_duration;

/// A rollout that the change starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlannedRollout {
    /// The service.
    pub service: String,
    /// The id that the rollout has in the service's status.
    pub id: u64,
    /// The steps and the gate.
    #[serde(with = "crate::format")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<RolloutPolicy>"))]
    pub policy: RolloutPolicy,
}

impl fmt::Display for PlannedRollout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, policy, .. } = self;
        write!(f, "roll out {service}:")?;
        for (step, weight) in (0..).zip(&policy.steps) {
            write!(f, "\n    step {}: ", step + 1)?;
            match *weight {
                BasisPoints::ZERO => f.write_str("start all new instances, without requests")?,
                _ => write!(f, "{weight} of requests for {}", format_duration(policy.hold))?,
            }
            if policy.pauses_after(step) {
                write!(f, ", then wait for `synod rollout promote {service}`")?;
            }
        }
        if let Some(gate) = policy.gate {
            let above = if policy.is_blue_green() { "" } else { " above stable" };
            f.write_str("\n    gate: ")?;
            if let Some(limit) = gate.errors {
                let unit = match limit {
                    _ if policy.is_blue_green() => "%",
                    BasisPoints(100) => " percentage point",
                    _ => " percentage points",
                };
                write!(f, "errors at most {}{above}, ", limit.to_string().replace('%', unit))?;
            }
            gate.p99.iter().try_for_each(|limit| write!(f, "p99 at most {limit}{above}, "))?;
            write!(f, "over at least {} requests", gate.requests)?;
        } else {
            f.write_str("\n    no gate: errors and latency are not checked")?;
        }
        write!(f, "\n    deadline: {} for each step", format_duration(policy.deadline))
    }
}
