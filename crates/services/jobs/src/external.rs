//! The endpoints of an external service, which the servers copy from the Consul catalog.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use synod_controller::VersionedRecord;
use synod_placement::{Job, JobState, JobSummary, ServiceState};
use synod_spec::ExternalSource;

use crate::keys::ObjectKey;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalEndpoints {
    /// The selection that was copied. It lags briefly behind a change of the manifest.
    #[serde(with = "crate::format")]
    pub source: ExternalSource,
    /// The instances that take requests, sorted and distinct.
    pub endpoints: Vec<ExternalEndpoint>,
    /// The reason why there are no endpoints.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ExternalEndpoint {
    pub address: SocketAddr,
    /// The only node on which `address` is valid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
}

impl ExternalEndpoints {
    /// The status of a service that has no record yet.
    pub const PENDING: &str = "waiting for a server with SYNOD_LISTEN_CONSUL to look it up";
}

impl VersionedRecord for ExternalEndpoints {
    /// The app and the service.
    type Key = (String, String);

    fn parse_key(key: &str) -> Option<Self::Key> {
        match ObjectKey::parse(key.as_bytes())? {
            ObjectKey::External { app, service } => Some((app.to_owned(), service.to_owned())),
            _ => None,
        }
    }
}

/// Completes the summary of an external job. One endpoint makes it ready, because Synod does not
/// know how many there should be.
pub(crate) fn summarize(
    job: &Job,
    record: Option<&ExternalEndpoints>,
    own: JobSummary,
) -> JobSummary {
    let Some(source) = job.spec.external.as_ref().filter(|_| job.state == JobState::Run) else {
        return own;
    };
    let (state, count, reason) = match record.filter(|record| record.source == *source) {
        None => (ServiceState::Pending, 0, Some(ExternalEndpoints::PENDING.to_owned())),
        Some(record) if record.endpoints.is_empty() => {
            (ServiceState::Unready, 0, record.problem.clone())
        }
        Some(record) => (ServiceState::Ready, record.endpoints.len(), None),
    };
    let ready = u32::try_from(count).unwrap_or(u32::MAX);
    JobSummary { state, desired: ready.max(1), running: ready, ready, reason, ..own }
}
