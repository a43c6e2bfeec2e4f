//! One history: all honest members execute it, and clients hear nothing else.
//!
//! The first honest member that executes a batch defines the truth there. A request is executed after
//! it was signed, and before its result is accepted. So the true results are linearizable, in the
//! order of the batches.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use synod_base::{Bytes, Time};
use synod_pbft::{
    AgreedResult, BatchExecution, Hash, PbftSnapshot, PublicKey, Sequence, SignedRequest, Verifier,
};
use synod_record::{NodeId, Violation};

use super::{Verdict, broken};
use crate::byzantine::keys::Checker;
use crate::byzantine::labels;

pub(super) struct History {
    cluster: Hash,
    batches: Vec<Executed>,
    results: BTreeMap<Hash, (Sequence, Bytes)>,
    timestamps: BTreeSet<(PublicKey, u64, Time)>,
    states: BTreeMap<Sequence, Hash>,
    /// The last batch in each member's state.
    reached: BTreeMap<NodeId, Sequence>,
    /// The latest time that an honest clock has shown.
    wall: Time,
    skew_max: Duration,
}

struct Executed {
    by: NodeId,
    digest: Hash,
    results: Vec<(Hash, Bytes)>,
}

impl History {
    pub(super) fn new(cluster: Hash, skew_max: Duration) -> Self {
        Self {
            cluster,
            batches: Vec::new(),
            results: BTreeMap::new(),
            timestamps: BTreeSet::new(),
            states: BTreeMap::new(),
            reached: BTreeMap::new(),
            wall: Time::ZERO,
            skew_max,
        }
    }

    pub(super) fn last(&self) -> Sequence {
        Sequence::new(self.batches.len() as u64)
    }

    pub(super) fn on_clock(&mut self, wall: Time) {
        self.wall = self.wall.max(wall);
    }

    pub(super) fn goes_on_after(&mut self, member: NodeId, sequence: Sequence) {
        self.reached.insert(member, sequence);
    }

    pub(super) fn on_executed(
        &mut self,
        member: NodeId,
        execution: &BatchExecution,
        results: &[(Hash, Bytes)],
    ) -> Verdict {
        let sequence = execution.sequence;
        let before = self.reached.insert(member, sequence).unwrap_or_default();
        if sequence != before.next() {
            return broken("execution", member, &format!("executes #{sequence} after #{before}"));
        }
        let Some(known) = self.batches.get(before.get() as usize) else {
            return self.extend(member, execution, results);
        };
        if known.digest != execution.digest {
            let (own, other) = (labels::short(execution.digest), labels::short(known.digest));
            let what =
                format!("n{member} executes {own} at #{sequence}, and n{} {other}", known.by);
            return Err(Violation {
                oracle: "agreement",
                message: what,
                nodes: vec![member, known.by],
            });
        }
        if known.results != results {
            let what = format!("has other results at #{sequence} than n{}", known.by);
            return broken("true-state", member, &what);
        }
        Ok(())
    }

    fn extend(
        &mut self,
        by: NodeId,
        execution: &BatchExecution,
        results: &[(Hash, Bytes)],
    ) -> Verdict {
        let sequence = execution.sequence;
        if execution.time > self.wall + self.skew_max {
            return broken("agreed-time", by, &format!("executes #{sequence} in the future"));
        }
        for (request, _) in &execution.requests {
            let what = |how| format!("executes `{}` at #{sequence}{how}", labels::request(request));
            if !Checker.verify(&request.claim(self.cluster)) {
                return broken("validity", by, &what(", which its client has not signed"));
            }
            if !self.timestamps.insert((request.client(), request.session(), request.timestamp())) {
                return broken("at-most-once", by, &what(" with a timestamp that has counted"));
            }
        }
        let placed = |(request, result): &(Hash, Bytes)| (*request, (sequence, result.clone()));
        self.results.extend(results.iter().map(placed));
        self.batches.push(Executed { by, digest: execution.digest, results: results.to_vec() });
        Ok(())
    }

    pub(super) fn on_cut(&mut self, member: NodeId, snapshot: &PbftSnapshot) -> Verdict {
        self.states.entry(snapshot.sequence).or_insert(snapshot.digest);
        self.check_state(member, snapshot)
    }

    pub(super) fn check_state(&self, member: NodeId, snapshot: &PbftSnapshot) -> Verdict {
        if self.states.get(&snapshot.sequence) == Some(&snapshot.digest) {
            return Ok(());
        }
        broken("true-state", member, &format!("has a false state for #{}", snapshot.sequence))
    }

    pub(super) fn on_accepted(
        &self,
        client: NodeId,
        request: &SignedRequest,
        agreed: &AgreedResult,
    ) -> Verdict {
        let truth = match self.results.get(&request.digest()) {
            Some((at, result)) if (*at, result) == (agreed.sequence, &agreed.result) => {
                return Ok(());
            }
            Some((at, result)) => format!("which got #{at} {}", labels::result(result)),
            None => "which was not executed".into(),
        };
        let (result, request) = (labels::result(&agreed.result), labels::request(request));
        let what = format!("believes #{} {result} of `{request}`, {truth}", agreed.sequence);
        broken("true-result", client, &what)
    }
}
