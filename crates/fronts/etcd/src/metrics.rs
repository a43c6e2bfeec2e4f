//! Counters of calls and traffic.

mod calls;
mod traffic;

use std::collections::HashMap;
use std::sync::Arc;

use tonic::Code;

pub(crate) use calls::CODE_COUNT;
use calls::{CallGuard, MethodMetrics};
use traffic::TrafficCounter;

/// A call: its kind, service and method, as metrics name them.
pub(crate) type MethodLabels = (&'static str, &'static str, &'static str);

/// Calls that ask the members to agree on something.
const PROPOSALS: [(&str, &str); 6] = [
    ("etcdserverpb.KV", "Compact"),
    ("etcdserverpb.KV", "DeleteRange"),
    ("etcdserverpb.KV", "Put"),
    ("etcdserverpb.KV", "Txn"),
    ("etcdserverpb.Lease", "LeaseGrant"),
    ("etcdserverpb.Lease", "LeaseRevoke"),
];

/// What is counted of all clients. Whoever counts takes no lock.
#[derive(Debug)]
pub(crate) struct GrpcMetrics {
    /// By service and method.
    pub(crate) calls: HashMap<(&'static str, &'static str), Arc<MethodMetrics>>,
    /// The messages of calls.
    pub(crate) received: TrafficCounter,
    pub(crate) sent: TrafficCounter,
}

impl GrpcMetrics {
    pub(crate) fn new(names: &[MethodLabels]) -> Self {
        let calls = names.iter().map(|(kind, service, method)| {
            ((*service, *method), Arc::new(MethodMetrics::new(kind)))
        });
        let (received, sent) = (TrafficCounter::default(), TrafficCounter::default());
        Self { calls: calls.collect(), received, sent }
    }

    /// Counts a call that begins.
    pub(crate) fn start(&self, service: &'static str, method: &'static str) -> CallGuard {
        self.calls[&(service, method)].start()
    }

    /// Calls of a method that were answered without an error.
    pub(crate) fn served(&self, service: &'static str, method: &'static str) -> u64 {
        self.calls[&(service, method)].handled(Code::Ok)
    }

    /// Writes that found no quorum before they or their clients gave up.
    pub(crate) fn failed_proposals(&self) -> u64 {
        let failed = |calls: &MethodMetrics| {
            calls.handled(Code::Unavailable) + calls.handled(Code::Cancelled)
        };
        PROPOSALS.iter().map(|name| failed(&self.calls[name])).sum()
    }
}
