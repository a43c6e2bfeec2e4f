//! What applying a manifest would change, row by row: what REST answers, so the words stay.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// How many variables are named that changed to no effect.
const MAX_LISTED_VARIABLES: usize = 5;

/// What applying a manifest changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Plan"))]
pub struct ApplyPlan {
    /// The app.
    pub app: String,
    /// Its services by name, then its routes by name; what stays as it is included.
    pub rows: Vec<PlanRow>,
    /// Its subscriptions by name, then its schedules, its sagas, and how much of its events is kept. They are apart from the others, because the
    /// command line of the first release reads this too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<PlanRow>,
    /// Variables of the caller that are not what they were when services that stay were started, and that
    /// the manifest does not name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "passed_over")]
    pub ignored_variables: Vec<String>,
    /// Services that stay and have instances that followed a crash, with when the first of those was started, in
    /// milliseconds since the Unix epoch. What they run from may have been written since it was applied.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "started_anew")]
    pub restarted_at_ms: BTreeMap<String, u64>,
    /// What else a person should know of it, in sentences.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// What becomes of one part of an app.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "PlanRow"))]
pub struct PlanRow {
    /// What it is.
    pub target: PlanTarget,
    /// Its name.
    pub name: String,
    /// What becomes of it.
    pub change: PlanChange,
}

/// What a row is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "PlanTarget"))]
#[serde(rename_all = "kebab-case")]
pub enum PlanTarget {
    /// What the manifest says of the app as a whole.
    App,
    /// A way through the gateway.
    Route,
    /// Steps that several services do.
    Saga,
    /// Events that time brings.
    Schedule,
    /// Something that runs.
    Service,
    /// Somebody who is told of events.
    Subscription,
}

/// What becomes of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", tag = "action")]
#[cfg_attr(feature = "schema", schemars(rename = "Change"))]
pub enum PlanChange {
    /// It is new.
    Create,
    /// It is not in the manifest any more.
    Remove,
    /// The same manifest runs something else.
    Restart {
        /// Why.
        #[serde(rename = "why")]
        reason: String,
    },
    /// It was stopped and is started.
    Start {
        /// The fields that changed meanwhile, and the file.
        fields: Vec<String>,
    },
    /// It stays as it is.
    Unchanged,
    /// It changes.
    Update {
        /// The fields that changed, and the file that it runs from.
        fields: Vec<String>,
        /// Whether running instances are replaced.
        restarts: bool,
    },
}

impl ApplyPlan {
    /// Whether everything stays as it is.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes().next().is_none()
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

impl fmt::Display for ApplyPlan {
    /// A line for each change; one that says so when there is none.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            write!(f, "app {}: nothing to change", self.app)?;
        } else {
            write!(f, "app {}:", self.app)?;
        }
        for row in self.changes() {
            write!(f, "\n  {row}")?;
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
            "\n  {}{others} changed in your shell, not in services that run; name it in the manifest, as in \
             env.{first} = \"${{env.{first}}}\", and `up` replaces them when it changes",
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
                    (PlanTarget::Service, false) => f.write_str("; its instances stay"),
                    (PlanTarget::Saga, _) => f.write_str("; those that run go on as they began"),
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
