//! A simulated node: its processes, its lease and its agent.

use std::collections::{BTreeMap, BTreeSet};

use synod_jobs::format::NEWEST_FORMAT;
use synod_jobs::keys;
use synod_nodes::{NodeAddress, NodeRecord, NodeRole, Scheduling};
use synod_placement::{Desired, Exit, ExitCause, Instance, InstanceStatus, Node, Phase};
use synod_spec::Kind;
use synod_store::Op;

use super::{GIB, Oracle, delete, put};
use crate::agent::running_status;

pub(super) const CPU_MILLIS: u64 = 4_000;
pub(super) const MEMORY: u64 = 8 * GIB;
const LEASE_MS: u64 = 10_000;

pub(super) struct Machine {
    pub(super) record: NodeRecord,
    pub(super) report: Node,
    /// The ids of the instances that really run.
    pub(super) processes: BTreeSet<String>,
    pub(super) is_connected: bool,
    /// The time that the agent takes for each step of an instance.
    pub(super) delay_ms: u64,
    pub(super) clock_skew_ms: i64,
    renewed_ms: Option<u64>,
    stepped_ms: u64,
}

impl Machine {
    pub(super) fn new(name: &str, zone: char) -> Self {
        let record = NodeRecord {
            name: name.into(),
            id: name.into(),
            role: NodeRole::Worker,
            address: NodeAddress {
                host: name.into(),
                api_port: 1,
                tunnel_port: 2,
                peer_port: None,
            },
            labels: BTreeMap::from([(NodeRecord::ZONE.into(), zone.into())]),
            scheduling: Scheduling::Active,
            joined_ms: 0,
        };
        let attributes = BTreeMap::from([
            (Node::ARCHITECTURE.into(), "amd64".into()),
            (Node::CPU_MILLIS.into(), CPU_MILLIS.to_string()),
            (Node::MEMORY_BYTES.into(), MEMORY.to_string()),
            (Node::JOB_FORMAT.into(), NEWEST_FORMAT.to_string()),
        ]);
        Self {
            record,
            report: Node { name: name.into(), eligible: true, capacity: 1_000, attributes },
            processes: BTreeSet::new(),
            is_connected: true,
            delay_ms: 0,
            clock_skew_ms: 0,
            renewed_ms: None,
            stepped_ms: 0,
        }
    }

    pub(super) fn kill(&mut self) {
        self.is_connected = false;
        self.processes.clear();
    }

    /// Returns the node's writes, including the expiry of its lease.
    pub(super) fn step(&mut self, oracle: &mut Oracle, now_ms: u64) -> Vec<Op> {
        let key = keys::node(&self.record.name);
        if !self.is_connected {
            let expired = self.renewed_ms.take_if(|at_ms| *at_ms + LEASE_MS <= now_ms);
            return expired.map(|_| delete(key)).into_iter().collect();
        }
        if self.renewed_ms.replace(now_ms).is_none() {
            return vec![put(key, &self.report)];
        }
        if now_ms < self.stepped_ms + self.delay_ms {
            return Vec::new();
        }
        self.stepped_ms = now_ms;
        self.processes.retain(|id| oracle.instances.contains_key(id));
        let own: Vec<_> = oracle.occupants(&self.record.name).cloned().collect();
        let clock_ms = now_ms.saturating_add_signed(self.clock_skew_ms);
        let reports = own.iter().filter_map(|instance| {
            let status = self.advance(instance, oracle, clock_ms)?;
            Some(put(keys::status(&instance.app, &instance.id), &status))
        });
        reports.collect()
    }

    fn advance(
        &mut self,
        instance: &Instance,
        oracle: &mut Oracle,
        clock_ms: u64,
    ) -> Option<InstanceStatus> {
        let id = &instance.id;
        let Some(status) = oracle.statuses.get(id).cloned() else {
            oracle.on_start(instance);
            self.processes.insert(id.clone());
            return Some(running_status(id, clock_ms));
        };
        let failure = !self.processes.contains(id);
        if failure || instance.desired == Desired::Stop || oracle.spec(instance).kind == Kind::Task
        {
            self.processes.remove(id);
            let cause = ExitCause::Code(failure.into());
            let exit = Some(Exit { cause, failure, at_ms: clock_ms, unobserved: false });
            return Some(InstanceStatus { phase: Phase::Exited, ready: false, exit, ..status });
        }
        (!status.ready).then_some(InstanceStatus {
            ready: true,
            ready_ms: Some(clock_ms),
            ..status
        })
    }
}
