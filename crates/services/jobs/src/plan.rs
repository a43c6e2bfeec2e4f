//! The changes that applying a manifest makes. These types are REST responses, so their serialized
//! names are stable.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

pub use rollout::PlannedRollout;
pub use values::{ValueKind, ValueRow};

mod rollout;
mod values;

/// The number of ignored variables that a plan prints by name.
const MAX_LISTED_VARIABLES: usize = 5;

/// The changes that applying a manifest makes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Plan"))]
pub struct ApplyPlan {
    /// The app.
    pub app: String,
    /// The services, then the routes, each sorted by name. Includes unchanged ones.
    pub rows: Vec<PlanRow>,
    /// The subscriptions, schedules, sagas and event retention. They are separate from `rows`,
    /// which the 0.1.0 command line also reads.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<PlanRow>,
    /// The caller's variables that have changed since the unchanged services started, but that the
    /// manifest does not reference.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "passed_over")]
    pub ignored_variables: Vec<String>,
    /// Unchanged services with instances that restarted after a crash, and the earliest such start
    /// in milliseconds since the Unix epoch. These instances may run files that were edited after
    /// the last apply.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "started_anew")]
    pub restarted_at_ms: BTreeMap<String, u64>,
    /// Further notes for the user.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The configurations, then the secrets, each sorted by name. Includes unchanged ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<ValueRow>,
    /// The number of the release that the apply made. Absent from a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<u64>,
    /// The canary and blue-green rollouts that the apply starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rollouts: Vec<PlannedRollout>,
}

/// The change to one object of an app.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "PlanRow"))]
pub struct PlanRow {
    /// The kind of object.
    pub target: PlanTarget,
    /// The object's name.
    pub name: String,
    /// The change to the object.
    pub change: PlanChange,
}

/// The kind of object that a row describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "PlanTarget"))]
#[serde(rename_all = "kebab-case")]
pub enum PlanTarget {
    /// Settings of the whole app.
    App,
    /// A gateway route.
    Route,
    /// A saga definition.
    Saga,
    /// A schedule that publishes events.
    Schedule,
    /// A service or task.
    Service,
    /// A subscription to events.
    Subscription,
}

/// The change to an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", tag = "action")]
#[cfg_attr(feature = "schema", schemars(rename = "Change"))]
pub enum PlanChange {
    /// The object is new.
    Create,
    /// The object is no longer in the manifest.
    Remove,
    /// The service restarts although its manifest entry is unchanged.
    Restart {
        /// The reason for the restart.
        #[serde(rename = "why")]
        reason: String,
    },
    /// A stopped service starts.
    Start {
        /// The fields and source files that changed while the service was stopped.
        fields: Vec<String>,
    },
    /// The object is unchanged.
    Unchanged,
    /// The object's manifest entry has changed.
    Update {
        /// The fields and source files that changed.
        fields: Vec<String>,
        /// Whether running instances are replaced.
        restarts: bool,
    },
}

impl ApplyPlan {
    /// Whether the plan changes nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes().next().is_none() && !self.values.iter().any(ValueRow::is_changed)
    }

    fn changes(&self) -> impl Iterator<Item = &PlanRow> {
        let rows = self.rows.iter().chain(&self.events);
        rows.filter(|row| row.change != PlanChange::Unchanged)
    }

    #[must_use]
    pub fn service(&self, name: &str) -> Option<&PlanRow> {
        self.rows.iter().find(|row| row.target == PlanTarget::Service && row.name == name)
    }
}

/// The alternate form, `{:#}`, includes the diffs of configurations.
impl fmt::Display for ApplyPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            write!(f, "app {}: nothing to change", self.app)?;
        } else {
            write!(f, "app {}:", self.app)?;
        }
        for row in &self.values {
            row.write_lines(f)?;
        }
        for row in self.changes() {
            write!(f, "\n  {row}")?;
        }
        for rollout in &self.rollouts {
            write!(f, "\n  {rollout}")?;
        }
        for note in &self.notes {
            write!(f, "\n  {note}")?;
        }
        let Some(first) = self.ignored_variables.first() else { return Ok(()) };
        let names = self.ignored_variables.iter().take(MAX_LISTED_VARIABLES).map(String::as_str);
        let others = self.ignored_variables.len().saturating_sub(MAX_LISTED_VARIABLES);
        let others = if others > 0 { format!(" and {others} others") } else { String::new() };
        write!(
            f,
            "\n  {}{others} changed in your shell, but not in the running services; reference it \
             in the manifest, as in env.{first} = \"${{env.{first}}}\", and `up` replaces them \
             when it changes",
            names.collect::<Vec<_>>().join(", ")
        )
    }
}

impl fmt::Display for PlanRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let target = match self.target {
            PlanTarget::App => "app",
            PlanTarget::Route => "route",
            PlanTarget::Saga => "saga",
            PlanTarget::Schedule => "schedule",
            PlanTarget::Service => "service",
            PlanTarget::Subscription => "subscription",
        };
        let name = &self.name;
        match &self.change {
            PlanChange::Create => write!(f, "create {target} {name}"),
            PlanChange::Remove => write!(f, "remove {target} {name}"),
            PlanChange::Restart { reason } => write!(f, "restart {target} {name}: {reason}"),
            PlanChange::Start { fields } if fields.is_empty() => write!(f, "start {target} {name}"),
            PlanChange::Start { fields } => {
                write!(f, "start {target} {name}: {} changed", fields.join(", "))
            }
            PlanChange::Unchanged => write!(f, "keep {target} {name}"),
            PlanChange::Update { fields, restarts } => {
                write!(f, "update {target} {name}: {} changed", fields.join(", "))?;
                match (self.target, restarts) {
                    (PlanTarget::Service, true) => f.write_str("; its instances are replaced"),
                    (PlanTarget::Service, false) if fields.iter().any(|field| field == "place") => {
                        f.write_str("; instances on nodes that no longer match may move or stop")
                    }
                    (PlanTarget::Service, false) => f.write_str("; its instances stay"),
                    (PlanTarget::Saga, _) => {
                        f.write_str("; running sagas keep their old definition")
                    }
                    (
                        PlanTarget::App
                        | PlanTarget::Route
                        | PlanTarget::Schedule
                        | PlanTarget::Subscription,
                        _,
                    ) => Ok(()),
                }
            }
        }
    }
}
