//! A cluster of four members with instant disks and a test-controlled network.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use synod_base::{Ticket, Time};
use synod_pbft::{
    Pbft, PbftInput, PbftMessage, PbftOperation, PbftOptions, PbftOutput, PbftSnapshot, PbftStatus,
    SignedRequest,
};

use crate::fixtures::{CLIENT, START, founders, id, open};

/// Returns the delay of a message between two members in milliseconds, or `None` to drop it.
pub(crate) type LatencyFn = fn(u8, u8, &PbftMessage) -> Option<u64>;

pub(crate) const FAST_NETWORK: LatencyFn = |_, _, _| Some(1);

pub(crate) struct PbftTestCluster {
    pub(crate) latency: LatencyFn,
    now_ms: u64,
    members: Vec<Pbft>,
    /// The oldest and the newest record of each journal.
    journals: [(Ticket, Ticket); 4],
    in_flight: BTreeMap<u64, Vec<(u8, PbftInput)>>,
}

impl PbftTestCluster {
    pub(crate) fn new(options: PbftOptions) -> Self {
        Self {
            latency: FAST_NETWORK,
            now_ms: 0,
            members: (1..=4).map(|number| open(number, options)).collect(),
            journals: Default::default(),
            in_flight: BTreeMap::new(),
        }
    }

    pub(crate) fn statuses(&self) -> Vec<PbftStatus> {
        self.members.iter().map(Pbft::status).collect()
    }

    pub(crate) fn views(&self) -> Vec<u64> {
        self.statuses().iter().map(|status| status.view.get()).collect()
    }

    pub(crate) fn longest_journal(&self) -> u64 {
        let lengths = self.journals.iter().map(|(oldest, newest)| newest.get() - oldest.get());
        lengths.max().expect("there are members")
    }

    /// Runs for `duration_ms`, and periodically sends a request to all members.
    pub(crate) fn run(&mut self, duration_ms: u64, request_interval_ms: u64) {
        for _ in 0..duration_ms {
            self.now_ms += 1;
            for (to, input) in self.in_flight.remove(&self.now_ms).unwrap_or_default() {
                self.step(to, input);
            }
            if self.now_ms.is_multiple_of(request_interval_ms) {
                let wall = START + Duration::from_millis(self.now_ms);
                let operation = PbftOperation::Commands(Vec::new());
                let request =
                    SignedRequest::sign(&CLIENT, founders().cluster, self.now_ms, wall, operation);
                (1..=4).for_each(|to| self.step(to, PbftInput::Request(request.clone())));
            }
            (1..=4).for_each(|to| self.step(to, PbftInput::Timeout));
        }
    }

    fn step(&mut self, number: u8, input: PbftInput) {
        let (index, now) = (usize::from(number - 1), Time::from_nanos(self.now_ms * 1_000_000));
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            for output in self.members[index].step(now, input) {
                match output {
                    PbftOutput::Execute(execution) => {
                        inputs.push_back(PbftInput::Executed);
                        inputs.extend(execution.checkpoint.map(|ledger| {
                            let (sequence, digest, file) =
                                (ledger.sequence(), ledger.digest(), "".into());
                            PbftInput::SnapshotCreated(PbftSnapshot {
                                sequence,
                                digest,
                                size: 1,
                                len: 1,
                                file,
                            })
                        }));
                    }
                    PbftOutput::Compact { before } => self.journals[index].0 = before,
                    PbftOutput::Append { ticket, .. } => {
                        self.journals[index].1 = ticket;
                        inputs.push_back(PbftInput::Durable { ticket });
                    }
                    PbftOutput::Send { to, message } => self.send(number, to.get() as u8, message),
                    _ => {}
                }
            }
        }
    }

    fn send(&mut self, from: u8, to: u8, message: PbftMessage) {
        if let Some(ms) = (self.latency)(from, to, &message) {
            let input = PbftInput::Receive { from: id(from), message };
            self.in_flight.entry(self.now_ms + ms).or_default().push((to, input));
        }
    }
}
