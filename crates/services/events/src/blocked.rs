//! The definition of a blocked subscription, shared by every command, the console and the metrics.

use std::fmt;

use serde::{Deserialize, Serialize};
use synod_delivery::Checkpoint;
use synod_store::Position;

use crate::DeliveryFailure;

/// The reason why a subscription, or one of its keys, makes no progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Blocked"))]
pub struct BlockedStatus {
    /// The reason it is blocked.
    pub cause: BlockCause,
    /// The oldest event that is failing or holds its key. A skip applies to this event by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<u64>,
    /// The time of that event's first failure, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// A human-readable description.
    pub reason: String,
}

/// The reason a subscription is blocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum BlockCause {
    /// An event has failed and is being retried.
    Failing,
    /// A dead letter holds its key until it is retried or skipped.
    Held,
    /// Events are pending and cannot be sent, for example because no instance is ready.
    Waiting,
}

impl BlockedStatus {
    /// Returns `None` if nothing is blocked. `wait_reason` is set if pending events cannot be sent.
    pub(crate) fn detect<'a>(
        checkpoint: &Checkpoint,
        wait_reason: Option<&str>,
        last_failure: impl Fn(Position) -> Option<&'a DeliveryFailure>,
    ) -> Option<Self> {
        let oldest = checkpoint.blocking().next();
        let (cause, reason) = match (wait_reason, oldest) {
            (None, None) => return None,
            (Some(wait_reason), _) => {
                let reason = match oldest.and_then(|(position, _)| last_failure(position)) {
                    Some(last) => {
                        format!("{wait_reason}; event {}: {}", last.position, last.reason)
                    }
                    None => wait_reason.to_owned(),
                };
                (BlockCause::Waiting, reason)
            }
            (None, Some((position, record))) if record.is_held => (
                BlockCause::Held,
                format!("event {position} is a dead letter that blocks later events"),
            ),
            (None, Some((position, _))) => {
                let reason = match last_failure(position) {
                    Some(DeliveryFailure { attempt, reason, .. }) => {
                        format!("event {position}, attempt {attempt}: {reason}")
                    }
                    None => format!("event {position} has failed and is being retried"),
                };
                (BlockCause::Failing, reason)
            }
        };
        let position = oldest.map(|(position, _)| position.get());
        Some(Self {
            cause,
            position,
            since_ms: oldest.and_then(|(_, record)| record.first_failure_ms),
            reason,
        })
    }

    /// Returns a hint on how to unblock the subscription `name`, if an event blocks it.
    #[must_use]
    pub fn remedy(&self, app: &str, name: &str) -> Option<String> {
        let position = self.position?;
        let fix = match self.cause {
            BlockCause::Held => {
                format!("run `synod subscription dead {name} --retry {position} --app {app}`")
            }
            BlockCause::Failing | BlockCause::Waiting => "fix the consumer".to_owned(),
        };
        Some(format!(
            "{fix}, or run `synod subscription skip {name} --app {app}` to keep event {position} \
             as a dead letter and continue"
        ))
    }
}

impl fmt::Display for BlockedStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}
