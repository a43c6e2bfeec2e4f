//! The store's key layout and value encoding.
//!
//! Keys are paths of names; names are DNS labels, so splitting at `/` is safe. Values are JSON, as
//! defined in [`mod@format`].
//!
//! | key | value | written by |
//! |---|---|---|
//! | `apps/<app>` | [`AppRecord`](crate::AppRecord) | [`Jobs`](crate::Jobs) |
//! | `jobs/<app>/<service>` | [`Job`](synod_placement::Job) | [`Jobs`](crate::Jobs) |
//! | `instances/<app>/<id>` | [`Instance`](synod_placement::Instance) | [`ControlLoop`](crate::ControlLoop) |
//! | `status/<app>/<id>` | [`InstanceStatus`](synod_placement::InstanceStatus) | the node's agent |
//! | `nodes/<node>` | [`Node`](synod_placement::Node), under the node's lease | the node's agent |
//! | `directories/<app>/<service>` | the directory state of a deleted job | [`ControlLoop`](crate::ControlLoop) |
//! | `external/<app>/<service>` | [`ExternalEndpoints`](crate::ExternalEndpoints) | each server that has a Consul catalog |
//! | `rollouts/<app>/<service>` | [`RolloutProgress`](synod_placement::RolloutProgress) | the loop that drives rollouts |
//! | `loops/jobs` | the holder's name, under its lease | the process whose [`ControlLoop`](crate::ControlLoop) runs |
//!
//! The control loop deletes removed jobs, instances, statuses and apps. Data directories stay on
//! disk, so their keys are never deleted.

pub use synod_controller::CorruptValueError;
use synod_store::{Bytes, KeyValue};

use crate::format::{self, StoredValue};

/// The key prefix of apps.
pub const APPS: &str = "apps/";
/// The key prefix of the directory state of deleted jobs.
pub const DIRECTORIES: &str = "directories/";
/// The key prefix of the endpoints of external services.
pub const EXTERNAL: &str = "external/";
/// The key prefix of instances.
pub const INSTANCES: &str = "instances/";
/// The key prefix of jobs.
pub const JOBS: &str = "jobs/";
/// The key prefix of nodes.
pub const NODES: &str = "nodes/";
/// The key prefix of the progress of rollouts.
pub const ROLLOUTS: &str = "rollouts/";
/// The key prefix of instance statuses.
pub const STATUS: &str = "status/";

#[must_use]
pub fn app(app: &str) -> String {
    format!("{APPS}{app}")
}

#[must_use]
pub fn directories(app: &str, service: &str) -> String {
    format!("{DIRECTORIES}{app}/{service}")
}

#[must_use]
pub fn external(app: &str, service: &str) -> String {
    format!("{EXTERNAL}{app}/{service}")
}

#[must_use]
pub fn job(app: &str, service: &str) -> String {
    format!("{JOBS}{app}/{service}")
}

/// Returns the key prefix of an app's jobs.
#[must_use]
pub fn jobs(app: &str) -> String {
    format!("{JOBS}{app}/")
}

#[must_use]
pub fn instance(app: &str, id: &str) -> String {
    format!("{INSTANCES}{app}/{id}")
}

/// Returns the key prefix of an app's instances.
#[must_use]
pub fn instances(app: &str) -> String {
    format!("{INSTANCES}{app}/")
}

#[must_use]
pub fn rollout(app: &str, service: &str) -> String {
    format!("{ROLLOUTS}{app}/{service}")
}

#[must_use]
pub fn status(app: &str, id: &str) -> String {
    format!("{STATUS}{app}/{id}")
}

/// Returns the key prefix of an app's instance statuses.
#[must_use]
pub fn statuses(app: &str) -> String {
    format!("{STATUS}{app}/")
}

#[must_use]
pub fn node(node: &str) -> String {
    format!("{NODES}{node}")
}

/// A parsed store key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectKey<'a> {
    App {
        app: &'a str,
    },
    External {
        app: &'a str,
        service: &'a str,
    },
    Instance {
        app: &'a str,
        id: &'a str,
    },
    Job {
        app: &'a str,
        service: &'a str,
    },
    Node {
        node: &'a str,
    },
    Rollout {
        app: &'a str,
        service: &'a str,
    },
    Status {
        app: &'a str,
        /// The instance's id.
        id: &'a str,
    },
}

impl<'a> ObjectKey<'a> {
    /// Parses `key`. Returns `None` if it is not the key of one of these objects.
    #[must_use]
    pub fn parse(key: &'a [u8]) -> Option<Self> {
        let key = std::str::from_utf8(key).ok()?;
        let (kind, name) = key.split_once('/')?;
        let single = (!name.is_empty() && !name.contains('/')).then_some(name);
        let pair = name
            .split_once('/')
            .filter(|(app, id)| !app.is_empty() && !id.is_empty() && !id.contains('/'));
        match kind {
            "apps" => single.map(|app| Self::App { app }),
            "external" => pair.map(|(app, service)| Self::External { app, service }),
            "instances" => pair.map(|(app, id)| Self::Instance { app, id }),
            "jobs" => pair.map(|(app, service)| Self::Job { app, service }),
            "nodes" => single.map(|node| Self::Node { node }),
            "rollouts" => pair.map(|(app, service)| Self::Rollout { app, service }),
            "status" => pair.map(|(app, id)| Self::Status { app, id }),
            _ => None,
        }
    }
}

/// Encodes `value`. `key` is only used in the error.
///
/// # Errors
/// Fails if the value cannot be represented in JSON, such as a path that is not UTF-8.
pub fn encode<T: StoredValue>(key: &str, value: &T) -> Result<Bytes, CorruptValueError> {
    let bytes = format::encode(value).map_err(|error| CorruptValueError::new(key, &error))?;
    Ok(bytes.into())
}

/// Decodes a stored value.
///
/// # Errors
/// Fails if the value is malformed or from a later release. The error names the key.
pub fn decode<T: StoredValue>(kv: &KeyValue) -> Result<T, CorruptValueError> {
    T::decode(&kv.value).map_err(|error| CorruptValueError::new(kv.key.to_text_lossy(), &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_round_trip() {
        let check = |key: String, expected: ObjectKey<'_>| {
            assert_eq!(ObjectKey::parse(key.as_bytes()), Some(expected), "{key}");
        };
        check(app("shop"), ObjectKey::App { app: "shop" });
        check(job("shop", "order"), ObjectKey::Job { app: "shop", service: "order" });
        check(instance("shop", "order-0-1"), ObjectKey::Instance { app: "shop", id: "order-0-1" });
        check(status("shop", "order-0-1"), ObjectKey::Status { app: "shop", id: "order-0-1" });
        check(node("laptop"), ObjectKey::Node { node: "laptop" });
    }

    #[test]
    fn ignores_foreign_keys() {
        for key in
            ["", "apps", "apps/", "apps/a/b", "jobs/a", "jobs//b", "jobs/a/b/c", "loops/jobs"]
        {
            assert_eq!(ObjectKey::parse(key.as_bytes()), None, "{key}");
        }
        assert_eq!(ObjectKey::parse(b"apps/\xff"), None);
    }
}
