//! The workloads that a service can have at the same time.

/// A workload with its own `ConfigMap`s and Secrets, so that no other part can change its values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServicePart {
    /// Also has the Services and the `ServiceAccount`. During a rollout, it runs the stable version.
    #[default]
    Main,
    Canary,
    /// The run of a task with this number.
    Run(u64),
}

impl ServicePart {
    /// Reads the value of [`PART_LABEL`](crate::names::PART_LABEL).
    #[must_use]
    pub fn from_label(label: &str) -> Self {
        match label.strip_prefix("run-").and_then(|number| number.parse().ok()) {
            Some(number) => Self::Run(number),
            None if label == "canary" => Self::Canary,
            None => Self::Main,
        }
    }

    #[must_use]
    pub fn run_number(self) -> Option<u64> {
        if let Self::Run(number) = self { Some(number) } else { None }
    }

    pub(crate) fn label(self) -> Option<String> {
        match self {
            Self::Main => None,
            Self::Canary => Some("canary".to_owned()),
            Self::Run(number) => Some(format!("run-{number}")),
        }
    }
}
