//! Counters of calls and traffic.

mod calls;
mod traffic;

use std::collections::HashMap;
use std::sync::Arc;

use tonic::Code;

pub(crate) use calls::CODE_COUNT;
use calls::{CallGuard, MethodMetrics};
use traffic::TrafficCounter;

/// The kind, service and name of a gRPC method, as metric labels.
pub(crate) type MethodLabels = (&'static str, &'static str, &'static str);

/// Methods that need consensus.
const PROPOSAL_METHODS: [(&str, &str); 6] = [
    ("etcdserverpb.KV", "Compact"),
    ("etcdserverpb.KV", "DeleteRange"),
    ("etcdserverpb.KV", "Put"),
    ("etcdserverpb.KV", "Txn"),
    ("etcdserverpb.Lease", "LeaseGrant"),
    ("etcdserverpb.Lease", "LeaseRevoke"),
];

/// Lock-free counters for all clients of a front.
#[derive(Debug)]
pub(crate) struct GrpcMetrics {
    /// By service and method.
    pub(crate) calls: HashMap<(&'static str, &'static str), Arc<MethodMetrics>>,
    /// Bytes of gRPC messages.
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

    /// Records the start of a call.
    pub(crate) fn start(&self, service: &'static str, method: &'static str) -> CallGuard {
        self.calls[&(service, method)].start()
    }

    /// Returns the number of successful calls of a method.
    pub(crate) fn success_count(&self, service: &'static str, method: &'static str) -> u64 {
        self.calls[&(service, method)].handled(Code::Ok)
    }

    /// Returns the number of writes that timed out or were cancelled before reaching a quorum.
    pub(crate) fn failed_proposals(&self) -> u64 {
        let failed = |calls: &MethodMetrics| {
            calls.handled(Code::Unavailable) + calls.handled(Code::Cancelled)
        };
        PROPOSAL_METHODS.iter().map(|name| failed(&self.calls[name])).sum()
    }
}
