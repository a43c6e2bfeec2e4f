//! Replays a flight recording: the recent inputs that a real member saved for debugging.
//!
//! A recording that reaches back to the member's start is run again through the same code and must
//! produce the same outputs. A truncated recording only shows its inputs. Client requests are shown
//! by kind alone, because keys and values may be secret.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::Serialize;
use synod_base::{MemberId, Time};
use synod_raft::RaftRole;
use synod_record::{EventId, MessageKey, NodeId, Trace, TraceEvent, TraceEventKind};
use synod_replica::{
    DiskLane, FlightRecording, RaftStatus, RecordedStep, ReplicaInput, ReplicaOutput,
};
use synod_world::message_label;

/// The diagram column that all clients share.
const CLIENTS_NODE: NodeId = 1_000;
/// The diagram column of the recorded member.
const MEMBER_NODE: NodeId = 1;

/// The result of replaying a flight recording.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct FlightReplay {
    /// A one-line summary.
    pub verdict: String,
    /// `false` if the replay failed to start, diverged or panicked.
    pub is_good: bool,
    pub notes: Vec<String>,
    #[serde(skip)]
    pub trace: Trace,
}

/// Replays a recording, or only traces its inputs if it is truncated.
pub fn replay_recording(recording: &FlightRecording) -> FlightReplay {
    let (bootstrap, _) = recording.opened_with();
    let id = bootstrap.identity.member;
    let steps = recording.steps().len();
    let mut builder = FlightTraceBuilder::new(id);
    if !recording.is_replayable() {
        recording.steps().iter().for_each(|step| builder.record_step(step, None));
        let verdict = format!("n{id}: inputs of the last {steps} steps");
        let reason = format!(
            "not replayed: {} earlier steps are missing, or the disk was too large to be recorded \
             with them",
            recording.dropped_steps()
        );
        return FlightReplay {
            verdict,
            is_good: true,
            notes: vec![reason],
            trace: builder.finish(),
        };
    }
    let mut completed_steps = 0;
    let replayed = catch_unwind(AssertUnwindSafe(|| {
        recording.replay(|replica, step, outputs| {
            builder.record_step(step, Some((replica.status(), outputs)));
            completed_steps += 1;
        })
    }));
    let problem = match replayed {
        Ok(Ok(Ok(_))) => None,
        Ok(Ok(Err(divergence))) => Some(format!(
            "step {} of {steps} diverged from the recording: either the member ran a different \
             release, or its behaviour depended on more than its inputs",
            divergence.step + 1
        )),
        Ok(Err(error)) => Some(format!("failed to open the replica: {error}")),
        Err(_) => Some(format!("step {} of {steps} panics", completed_steps + 1)),
    };
    let is_good = problem.is_none();
    let verdict = match problem {
        None => format!("n{id}: all {steps} steps replayed identically"),
        Some(problem) => {
            builder.push_event(
                MEMBER_NODE,
                None,
                TraceEventKind::Violation { label: problem.clone() },
            );
            format!("n{id}: {problem}")
        }
    };
    FlightReplay { verdict, is_good, notes: Vec::new(), trace: builder.finish() }
}

struct FlightTraceBuilder {
    trace: Trace,
    now: Time,
    id: MemberId,
    peers: BTreeMap<MemberId, NodeId>,
    sent_counts: BTreeMap<(NodeId, NodeId), u64>,
    status: Option<RaftStatus>,
}

impl FlightTraceBuilder {
    fn new(id: MemberId) -> Self {
        Self {
            trace: Trace::default(),
            now: Time::ZERO,
            id,
            peers: BTreeMap::new(),
            sent_counts: BTreeMap::new(),
            status: None,
        }
    }

    fn push_event(
        &mut self,
        node: NodeId,
        cause: Option<EventId>,
        kind: TraceEventKind,
    ) -> EventId {
        let id = EventId(u32::try_from(self.trace.events.len()).expect("recordings are bounded"));
        self.trace.events.push(TraceEvent { at: self.now, node, cause, kind });
        id
    }

    fn peer_node(&mut self, member: MemberId) -> NodeId {
        let next =
            MEMBER_NODE + 1 + NodeId::try_from(self.peers.len()).expect("peer count fits NodeId");
        *self.peers.entry(member).or_insert(next)
    }

    fn send(&mut self, from: NodeId, to: NodeId, cause: Option<EventId>, label: String) -> EventId {
        let number = self.sent_counts.entry((from, to)).or_default();
        let message = MessageKey { from, to, number: *number };
        *number += 1;
        self.push_event(from, cause, TraceEventKind::Sent { to, message, label })
    }

    /// Records an incoming message. Its send time is unknown, so it is shown as sent on arrival.
    fn receive(&mut self, from: NodeId, label: &str) -> EventId {
        let sent = self.send(from, MEMBER_NODE, None, label.to_owned());
        let number = self.sent_counts[&(from, MEMBER_NODE)] - 1;
        let message = MessageKey { from, to: MEMBER_NODE, number };
        self.push_event(
            MEMBER_NODE,
            Some(sent),
            TraceEventKind::Delivered { message, label: label.to_owned() },
        )
    }

    fn record_step(&mut self, step: &RecordedStep, result: Option<(RaftStatus, &[ReplicaOutput])>) {
        let mut cause = None;
        for (now, input) in &step.inputs {
            self.now = *now;
            cause = Some(self.record_input(input));
        }
        self.now = step.flushed_at;
        let Some((status, outputs)) = result else { return };
        for label in status_changes(self.status.as_ref(), &status) {
            self.push_event(MEMBER_NODE, cause, TraceEventKind::State { label });
        }
        self.status = Some(status);
        for output in outputs {
            self.record_output(output, cause);
        }
    }

    fn record_input(&mut self, input: &ReplicaInput) -> EventId {
        let request = match input {
            ReplicaInput::DiskDone { lane, ticket } => {
                let label = format!("{} {ticket} durable", lane_name(*lane));
                return self.push_event(MEMBER_NODE, None, TraceEventKind::Disk { label });
            }
            ReplicaInput::DiskFailed { reason } => {
                let label = format!("disk failed: {reason}");
                return self.push_event(MEMBER_NODE, None, TraceEventKind::Fault { label });
            }
            ReplicaInput::LogFull => {
                let label = "no space for the log".to_owned();
                return self.push_event(MEMBER_NODE, None, TraceEventKind::Fault { label });
            }
            ReplicaInput::SnapshotFailed { ticket, failure } => {
                let label = format!("snapshot {ticket} failed: {}", failure.reason);
                return self.push_event(MEMBER_NODE, None, TraceEventKind::Fault { label });
            }
            ReplicaInput::DiskRead { ticket, .. } => {
                let label = format!("read {ticket} done");
                return self.push_event(MEMBER_NODE, None, TraceEventKind::Disk { label });
            }
            ReplicaInput::Receive { from, message } => {
                let from = self.peer_node(*from);
                return self.receive(from, &message_label(message));
            }
            ReplicaInput::Timeout => {
                return self.push_event(
                    MEMBER_NODE,
                    None,
                    TraceEventKind::Timer { label: "timeout".to_owned() },
                );
            }
            ReplicaInput::ChangeMembership { .. } => "change the membership",
            ReplicaInput::LeaseKeepAlive { .. } => "renew a lease",
            ReplicaInput::LeaseKeys { .. } => "list a lease's keys",
            ReplicaInput::LeaseList { .. } => "list leases",
            ReplicaInput::LeaseStatus { .. } => "lease status",
            ReplicaInput::Propose { .. } => "propose",
            ReplicaInput::Read { .. } => "read",
            ReplicaInput::ReadRecords { .. } => "read records",
            ReplicaInput::Snapshot { .. } => "take a snapshot",
            ReplicaInput::TransferLeadership { .. } => "transfer leadership",
            ReplicaInput::WatchClose { .. } => "close a watch",
            ReplicaInput::WatchCredit { .. } => "watch credit",
            ReplicaInput::WatchOpen { .. } => "watch",
        };
        self.receive(CLIENTS_NODE, request)
    }

    fn record_output(&mut self, output: &ReplicaOutput, cause: Option<EventId>) {
        let label = match output {
            ReplicaOutput::Disk(job) => {
                let label = format!("{} {} starts", lane_name(job.lane), job.ticket);
                self.push_event(MEMBER_NODE, cause, TraceEventKind::Disk { label });
                return;
            }
            ReplicaOutput::DiskRead { ticket, .. } => {
                self.push_event(
                    MEMBER_NODE,
                    cause,
                    TraceEventKind::Disk { label: format!("read {ticket} starts") },
                );
                return;
            }
            ReplicaOutput::RecordsAppended { keyspace, last } => {
                format!("keyspace {keyspace} has records up to {last}")
            }
            ReplicaOutput::Halt { reason } => {
                self.push_event(
                    MEMBER_NODE,
                    cause,
                    TraceEventKind::Fault { label: format!("halt: {reason}") },
                );
                return;
            }
            ReplicaOutput::Send { to, message, .. } => {
                let to = self.peer_node(*to);
                self.send(MEMBER_NODE, to, cause, message_label(message));
                return;
            }
            ReplicaOutput::Reply { result: Ok(_), .. } => "response".to_owned(),
            ReplicaOutput::Reply { result: Err(error), .. } => error.to_string(),
            ReplicaOutput::Warn(warning) => warning.to_string(),
            ReplicaOutput::WatchBatch { events, revision, .. } => {
                format!("{} events up to {revision}", events.len())
            }
            ReplicaOutput::WatchEnded { error, .. } => format!("watch ends: {error}"),
        };
        self.send(MEMBER_NODE, CLIENTS_NODE, cause, label);
    }

    fn finish(mut self) -> Trace {
        self.trace.nodes = vec![(MEMBER_NODE, format!("n{}", self.id))];
        let peers = self.peers.iter().map(|(member, node)| (*node, format!("n{member}")));
        self.trace.nodes.extend(peers);
        self.trace.nodes.push((CLIENTS_NODE, "clients".to_owned()));
        self.trace
    }
}

fn lane_name(lane: DiskLane) -> &'static str {
    match lane {
        DiskLane::Log => "log",
        DiskLane::Snapshot => "snapshot",
    }
}

/// Describes the changes in term, vote, role and commit index.
fn status_changes(before: Option<&RaftStatus>, after: &RaftStatus) -> Vec<String> {
    let mut changes = Vec::new();
    if before.is_none_or(|before| (before.term, before.vote) != (after.term, after.vote)) {
        let vote = after.vote.map(|vote| format!(" vote n{vote}")).unwrap_or_default();
        changes.push(format!("term {}{vote}", after.term));
    }
    if before.is_none_or(|before| (before.term, before.role) != (after.term, after.role)) {
        let role = match after.role {
            RaftRole::Candidate => "candidate",
            RaftRole::Follower => "follower",
            RaftRole::Leader => "leader",
            RaftRole::PreCandidate => "pre-candidate",
        };
        changes.push(format!("{role} t{}", after.term));
    }
    if before.is_none_or(|before| before.commit != after.commit) {
        changes.push(format!("commit {}", after.commit));
    }
    changes
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use synod_base::ClusterId;
    use synod_replica::{
        BootstrapConfig, DirectoryImage, FlightRecorder, ImageReadError, Membership, Replica,
        ReplicaOptions, StoreIdentity,
    };

    use super::*;

    struct EmptyImage;

    impl DirectoryImage for EmptyImage {
        fn files(&self) -> Vec<synod_wal::FileName> {
            Vec::new()
        }

        fn read(
            &self,
            file: synod_wal::FileName,
            _: u64,
            _: usize,
        ) -> Result<Vec<u8>, ImageReadError> {
            Err(ImageReadError { file, reason: "not found".to_owned(), is_corruption: false })
        }
    }

    /// Records a single member that starts, completes its disk jobs and handles some timeouts.
    fn record_single_member(bytes_max: usize) -> FlightRecording {
        let (options, seed) = (ReplicaOptions::default(), 7);
        let member = MemberId::new(1);
        let identity = StoreIdentity { cluster: ClusterId::new(5), member };
        let bootstrap = BootstrapConfig { identity, membership: Membership::new([member]) };
        let mut now = Time::ZERO;
        let mut recorder =
            FlightRecorder::new(bytes_max, now, &options, &bootstrap, seed, &EmptyImage);
        let opened = Replica::open(now, options, bootstrap, seed, &EmptyImage);
        let (mut replica, mut outputs) = opened.expect("an empty directory opens");
        recorder.record_open(now, &replica, &outputs);
        for _ in 0..30 {
            let jobs = outputs.iter().filter_map(|output| match output {
                ReplicaOutput::Disk(job) => {
                    Some(ReplicaInput::DiskDone { lane: job.lane, ticket: job.ticket })
                }
                _ => None,
            });
            let mut inputs: Vec<ReplicaInput> = jobs.collect();
            if inputs.is_empty() {
                now = replica.next_timeout().unwrap_or(now + Duration::from_secs(1));
                inputs.push(ReplicaInput::Timeout);
            }
            for input in inputs {
                recorder.record_input(now, &input);
                replica.handle(now, input);
            }
            outputs = replica.flush(now);
            recorder.flush(now, &outputs);
        }
        FlightRecording::read(&recorder.recording()).expect("recording parses")
    }

    #[test]
    fn complete_recording_replays_identically() {
        let replay = replay_recording(&record_single_member(1 << 20));
        assert!(replay.is_good, "{}", replay.verdict);
        let leads = |event: &TraceEvent| matches!(&event.kind, TraceEventKind::State { label } if label.starts_with("leader t"));
        assert!(replay.trace.events.iter().any(leads), "a single voter becomes leader");
    }

    #[test]
    fn truncated_recording_shows_inputs() {
        let replay = replay_recording(&record_single_member(400));
        assert!(replay.is_good, "{}", replay.verdict);
        assert!(replay.notes[0].starts_with("not replayed"), "{:?}", replay.notes);
        assert!(!replay.trace.events.is_empty(), "the last inputs are there");
    }
}
