//! The versions of configurations and secrets that services and instances have, for reports.

use std::fmt;

use synod_placement::{Bindings, Desired, InstanceStatus, Phase};

use crate::{ServiceStatus, ValueKind};

/// One version of a configuration or a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueVersion<'a> {
    pub kind: ValueKind,
    pub name: &'a str,
    pub version: u64,
    /// A secret's version before the rotation in progress.
    pub previous: Option<u64>,
}

impl<'a> ValueVersion<'a> {
    /// Returns the configurations, then the secrets.
    pub fn all(bindings: &'a Bindings) -> impl Iterator<Item = Self> {
        let configs = bindings.configs.iter().map(|(name, config)| Self {
            kind: ValueKind::Config,
            name,
            version: config.version,
            previous: None,
        });
        configs.chain(bindings.secrets.iter().map(|(name, secret)| Self {
            kind: ValueKind::Secret,
            name,
            version: secret.version,
            previous: secret.previous,
        }))
    }

    #[must_use]
    pub fn find(bindings: &'a Bindings, kind: ValueKind, name: &str) -> Option<Self> {
        Self::all(bindings).find(|value| value.kind == kind && value.name == name)
    }

    /// Returns the versions that `bindings` has and `other` does not.
    pub fn difference(bindings: &'a Bindings, other: &'a Bindings) -> impl Iterator<Item = Self> {
        Self::all(bindings)
            .filter(|value| Self::find(other, value.kind, value.name) != Some(*value))
    }

    /// Formats a comma-separated list.
    pub fn join(values: impl Iterator<Item = Self>) -> String {
        values.map(|value| value.to_string()).collect::<Vec<_>>().join(", ")
    }
}

impl fmt::Display for ValueVersion<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.kind == ValueKind::Config { "config" } else { "secret" };
        write!(f, "{kind} {} v{}", self.name, self.version)?;
        self.previous.map_or(Ok(()), |previous| write!(f, " (rotating from v{previous})"))
    }
}

impl ServiceStatus {
    /// Returns the instances that run and are meant to, of any version.
    pub fn running_instances(&self) -> impl Iterator<Item = &InstanceStatus> {
        let wanted = self.instances.iter().filter(|report| report.instance.desired == Desired::Run);
        wanted.flat_map(|report| &report.status).filter(|status| status.phase == Phase::Running)
    }

    /// Returns the running instances that lack a version which the service should have, whether
    /// they wait for a reload or for their replacement.
    pub fn instances_behind(&self) -> impl Iterator<Item = &InstanceStatus> {
        self.running_instances().filter(|status| {
            ValueVersion::difference(&self.bindings, &status.bindings).next().is_some()
        })
    }
}
