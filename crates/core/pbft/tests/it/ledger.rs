//! Tests which requests of a decided batch are admitted. A timestamp may be up to two minutes from
//! the agreed time.

use synod_base::Time;
use synod_pbft::{
    AccessLevel, BatchExecution, CommittedBatch, Epoch, Pbft, PbftInput, PbftMessage,
    PbftOperation, PbftOptions, PbftOutput, PbftRequestError, PbftVote, RequestBatch,
    RequestVerdict, Roster, SignedRequest, View, VotePhase,
};

use crate::fixtures::{CLIENT, FakeKey, certificate, founders, id, open, roster, time_at_second};

/// A member that is fed decisions directly, so that a test can put anything into a batch.
struct PassiveMember(Pbft);

impl PassiveMember {
    fn new() -> Self {
        Self(open(
            4,
            PbftOptions { checkpoint_period: 4, sessions_max: 4, ..PbftOptions::default() },
        ))
    }

    fn execute(&mut self, second: u64, requests: &[SignedRequest]) -> BatchExecution {
        let batch = RequestBatch::new(time_at_second(second), requests.to_vec());
        let (sequence, digest) = (self.0.status().executed.next(), batch.digest());
        let vote = PbftVote {
            phase: VotePhase::Commit,
            epoch: Epoch::ZERO,
            view: View::ZERO,
            sequence,
            digest,
        };
        let message =
            PbftMessage::Decisions(vec![CommittedBatch { certificate: certificate(vote), batch }]);
        self.0.handle(Time::ZERO, PbftInput::Executed);
        let outputs = self.0.step(Time::ZERO, PbftInput::Receive { from: id(1), message });
        let execution = outputs.into_iter().find_map(|output| match output {
            PbftOutput::Execute(execution) => Some(execution),
            _ => None,
        });
        execution.expect("a decided batch is executed")
    }

    fn verdicts(&mut self, second: u64, requests: &[SignedRequest]) -> Vec<RequestVerdict> {
        self.execute(second, requests).requests.iter().map(|(_, verdict)| *verdict).collect()
    }

    /// Executes a batch and returns the sessions of the admitted requests.
    fn admitted(&mut self, second: u64, requests: &[SignedRequest]) -> Vec<u64> {
        self.execute(second, requests)
            .requests
            .iter()
            .map(|(request, _)| request.session())
            .collect()
    }
}

fn request_from(key: FakeKey, session: u64, second: u64) -> SignedRequest {
    SignedRequest::sign(
        &key,
        founders().cluster,
        session,
        time_at_second(second),
        PbftOperation::Commands(Vec::new()),
    )
}

fn request(session: u64, second: u64) -> SignedRequest {
    request_from(CLIENT, session, second)
}

fn endorse(key: FakeKey, second: u64, epoch: u64, roster: Roster) -> SignedRequest {
    let operation = PbftOperation::Endorse { epoch: Epoch::new(epoch), roster };
    SignedRequest::sign(&key, founders().cluster, 1, time_at_second(second), operation)
}

#[test]
fn ignores_duplicate_and_stale_requests() {
    let mut member = PassiveMember::new();
    assert_eq!(member.admitted(5, &[request(1, 5), request(1, 5), request(2, 5)]), [1, 2]);
    assert_eq!(member.admitted(6, &[request(1, 5), request(1, 4), request(2, 6)]), [2]);
}

#[test]
fn admits_requests_only_near_agreed_time() {
    let mut member = PassiveMember::new();
    let requests = [request(1, 79), request(2, 80), request(3, 320), request(4, 321)];
    assert_eq!(member.admitted(200, &requests), [2, 3]);
    let execution = member.execute(166, &requests[..1]);
    assert_eq!((execution.time, execution.requests), (time_at_second(200), Vec::new()));
    // A batch that is backdated by more than 34 s (twice the allowed skew plus the maximum timeout)
    // means that the clocks were set back, so the agreed time follows it.
    assert_eq!(member.execute(165, &[]).time, time_at_second(165));
}

#[test]
fn evicts_expired_session_without_allowing_replay() {
    let mut member = PassiveMember::new();
    let mut size_after = |second, requests: &[SignedRequest]| {
        let last = (0..4).map(|_| member.execute(second, requests)).last();
        let ledger = last
            .and_then(|execution| execution.checkpoint)
            .expect("every fourth batch is a checkpoint");
        synod_base::encode_to_vec(&ledger).len()
    };
    let size_with_session = size_after(1, &[request(1, 1)]);
    assert!(size_after(122, &[]) < size_with_session);
    assert_eq!(member.admitted(1, &[request(1, 1)]), [0; 0]);
}

#[test]
fn session_overflow_prevents_replay_and_spares_other_keys() {
    let mut member = PassiveMember::new();
    let requests: Vec<SignedRequest> =
        (1..=5).map(|session| request(session, 10 + session)).collect();
    assert_eq!(member.admitted(20, &requests), [1, 2, 3, 4, 5]);
    assert_eq!(member.admitted(20, &requests), [0; 0]);
    assert_eq!(
        member.admitted(20, &[request(6, 12), request(1, 20), request_from(FakeKey(2), 7, 12)]),
        [1, 7]
    );
}

#[test]
fn grants_access_by_roster() {
    let requests = [CLIENT, FakeKey(1), FakeKey(50)].map(|key| request_from(key, 1, 0));
    let verdicts = PassiveMember::new().verdicts(0, &requests);
    assert_eq!(verdicts, [AccessLevel::Write, AccessLevel::Read].map(RequestVerdict::Admitted));
}

#[test]
fn endorsement_quorum_ends_epoch() {
    let mut member = PassiveMember::new();
    let endorsed = |count| RequestVerdict::Endorsed { count, needed: 3 };
    let first = [
        endorse(FakeKey(1), 1, 0, roster(1..=5)),
        endorse(FakeKey(1), 2, 0, roster(1..=5)),
        endorse(FakeKey(2), 1, 0, roster(2..=5)),
        endorse(FakeKey(3), 1, 0, roster(1..=5)),
    ];
    assert_eq!(member.verdicts(2, &first), [1, 1, 1, 2].map(endorsed));

    let last = [endorse(FakeKey(2), 3, 0, roster(1..=5)), endorse(FakeKey(4), 3, 0, roster(2..=5))];
    let BatchExecution { requests, checkpoint, .. } = member.execute(3, &last);
    assert_eq!(
        [requests[0].1, requests[1].1],
        [endorsed(3), RequestVerdict::Rejected(PbftRequestError::RosterConflict)]
    );
    assert!(
        checkpoint.is_some_and(|ledger| ledger.ends_epoch() && ledger.epoch() == Epoch::new(1))
    );
}

#[test]
fn rejects_invalid_endorsements() {
    let requests = [
        endorse(CLIENT, 1, 0, roster(1..=5)),
        endorse(FakeKey(1), 1, 1, roster(1..=5)),
        endorse(FakeKey(2), 1, 0, roster(1..=6)),
    ];
    let reasons = [
        PbftRequestError::NotMember,
        PbftRequestError::RosterConflict,
        PbftRequestError::RosterConflict,
    ];
    assert_eq!(PassiveMember::new().verdicts(1, &requests), reasons.map(RequestVerdict::Rejected));
}
