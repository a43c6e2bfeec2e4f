//! Sends one signed request to all members and collects their replies (PBFT §4.1).
//!
//! A result is accepted once f + 1 members have signed it. A rejection is unsigned and comes from a
//! single member, so the request is retried at that member after a delay. The `rejections` module
//! decides when rejections are final.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use synod_base::MemberId;
use synod_pbft::{AgreedResult, PbftRequestError, ReplyCollector, SignedReply, SignedRequest};
use synod_remote::wire::{self, NativeCall};
use synod_store::BoxFuture;
use tokio::time::Instant;

use crate::link::UnverifiedResponse;
use crate::members::{ConnectedRoster, MemberPool, RosterMemberHandle};
use crate::rejections::{self, RoundError};
use crate::signature_cache::CachingVerifier;
use crate::text::sanitize;

/// The delay before retrying at a member that rejected the request.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The time to keep waiting for replies after an honest member has rejected the request as stale.
const STALE_GRACE: Duration = Duration::from_secs(1);

pub(crate) struct RequestRound {
    request: SignedRequest,
    members: Arc<MemberPool>,
    roster: Arc<ConnectedRoster>,
    /// Each call yields its member's index in `roster.handles`.
    calls: FuturesUnordered<BoxFuture<'static, (usize, UnverifiedResponse)>>,
    collector: ReplyCollector,
    /// Each member's last reply, kept for proofs and for re-verification after a roster change.
    last_replies: BTreeMap<MemberId, SignedReply>,
    rejections: BTreeMap<MemberId, PbftRequestError>,
    failures: BTreeMap<MemberId, String>,
}

/// A request whose result f + 1 members have signed. The other members may still reply.
pub(crate) struct DecidedRequest {
    round: RequestRound,
    pub(crate) agreed: AgreedResult,
}

/// Selects the late replies whose signatures are verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LateReplyCheck {
    All,
    /// Only replies that differ from the agreed result, since no others can expose a faulty member.
    Differing,
}

impl RequestRound {
    /// Sends the request, and waits for its result.
    pub(crate) async fn run(
        members: &Arc<MemberPool>,
        request: SignedRequest,
        deadline: Instant,
    ) -> Result<DecidedRequest, RoundError> {
        let mut rosters = members.watch_roster();
        let roster = Arc::clone(&rosters.borrow_and_update());
        let mut round = Self::new(Arc::clone(members), roster, request);
        let mut expiry = std::pin::pin!(tokio::time::sleep_until(deadline));
        loop {
            let agreed = tokio::select! {
                // Poll replies first, so that an available result wins over the timeout.
                biased;
                Some((index, result)) = round.calls.next() => round.on_response(index, result),
                Ok(()) = rosters.changed() => round.on_roster(&rosters.borrow_and_update().clone()),
                () = &mut expiry => return Err(round.timeout_error()),
            };
            if let Some(agreed) = agreed {
                round.record_dissenters(&agreed);
                return Ok(DecidedRequest { round, agreed });
            }
            if let Some(failure) = rejections::final_error(&round.roster, &round.rejections) {
                return Err(failure);
            }
            if rejections::is_stale(&round.roster, &round.rejections) {
                let sooner = expiry.deadline().min(Instant::now() + STALE_GRACE);
                expiry.as_mut().reset(sooner);
            }
        }
    }

    fn new(members: Arc<MemberPool>, roster: Arc<ConnectedRoster>, request: SignedRequest) -> Self {
        let send = |(index, handle): (usize, &RosterMemberHandle)| -> BoxFuture<'static, _> {
            let pending = handle.link.call(NativeCall::Order(request.clone()));
            Box::pin(async move { (index, pending.await) })
        };
        Self {
            calls: roster.handles.iter().enumerate().map(send).collect(),
            collector: ReplyCollector::new(request.digest()),
            last_replies: BTreeMap::new(),
            rejections: BTreeMap::new(),
            failures: BTreeMap::new(),
            request,
            members,
            roster,
        }
    }

    fn on_response(&mut self, index: usize, result: UnverifiedResponse) -> Option<AgreedResult> {
        let id = self.roster.handles[index].id;
        self.rejections.remove(&id);
        match result {
            Ok(wire::NativeReply::Ordered(reply)) => return self.on_reply(index, *reply),
            Ok(wire::NativeReply::Rejected(rejection)) => _ = self.rejections.insert(id, rejection),
            Ok(_) => _ = self.failures.insert(id, "unexpected response".into()),
            Err(error) => _ = self.failures.insert(id, sanitize(&error)),
        }
        let (link, call) =
            (self.roster.handles[index].link.clone(), NativeCall::Order(self.request.clone()));
        self.calls.push(Box::pin(async move {
            tokio::time::sleep(RETRY_DELAY).await;
            (index, link.call(call).await)
        }));
        None
    }

    fn on_reply(&mut self, index: usize, reply: SignedReply) -> Option<AgreedResult> {
        let (handle, committee) = (&self.roster.handles[index], self.roster.committee());
        if reply.root.vote.epoch > committee.epoch {
            handle.poll_now();
        }
        let agreed = self.collector.add(&CachingVerifier, committee, &reply);
        self.last_replies.insert(handle.id, reply);
        agreed
    }

    /// Resends the request to the new roster, and re-verifies the replies so far against its keys.
    fn on_roster(&mut self, roster: &Arc<ConnectedRoster>) -> Option<AgreedResult> {
        let received = std::mem::take(&mut self.last_replies);
        *self = Self::new(Arc::clone(&self.members), Arc::clone(roster), self.request.clone());
        let add = |_, reply| self.collector.add(&CachingVerifier, roster.committee(), reply);
        let agreed = received.values().fold(None, add);
        self.last_replies = received;
        agreed
    }

    fn timeout_error(&self) -> RoundError {
        let details = self.roster.describe_members(|id| {
            let replied = self.last_replies.get(&id).map(|_| "replied".to_owned());
            let rejected = self.rejections.get(&id).map(PbftRequestError::to_string);
            replied.or(rejected).or_else(|| self.failures.get(&id).cloned())
        });
        let needed = self.roster.committee().roster.weak_quorum();
        let reason = format!("fewer than {needed} members have signed the same result ({details})");
        match rejections::is_stale(&self.roster, &self.rejections) {
            true => RoundError::Stale(reason),
            false => RoundError::Undecided(reason),
        }
    }

    /// Marks the members that signed a different result as faulty, and logs each one once.
    fn record_dissenters(&self, agreed: &AgreedResult) {
        for member in self.roster.names(&agreed.dissenters) {
            if self.members.faulty().insert(member.clone()) {
                tracing::warn!(member, "a member has signed a result that others contradict");
            }
        }
    }
}

impl DecidedRequest {
    pub(crate) fn roster(&self) -> &ConnectedRoster {
        &self.round.roster
    }

    pub(crate) fn request(&self) -> &SignedRequest {
        &self.round.request
    }

    /// Collects the remaining members' replies for at most `linger`.
    pub(crate) async fn collect_late_replies(&mut self, linger: Duration, check: LateReplyCheck) {
        let collect = async {
            while let Some((index, result)) = self.round.calls.next().await {
                if let Ok(wire::NativeReply::Ordered(reply)) = result
                    && (check == LateReplyCheck::All || !self.matches_agreed_result(&reply))
                    && let Some(agreed) = self.round.on_reply(index, *reply)
                    && agreed.result == self.agreed.result
                {
                    self.round.record_dissenters(&agreed);
                    self.agreed = agreed;
                }
            }
        };
        let _ = tokio::time::timeout(linger, collect).await;
    }

    /// Returns one valid reply per signer of the agreed result, skipping epochs that the client
    /// does not know.
    pub(crate) fn proofs(&self) -> Vec<SignedReply> {
        let committee = self.roster().committee();
        let proofs = self.round.last_replies.values().filter(|reply| {
            self.matches_agreed_result(reply)
                && reply.request == self.request().digest()
                && reply.root.vote.epoch <= committee.epoch
                && reply.is_signed(&CachingVerifier, committee)
        });
        let by_signer: BTreeMap<_, _> = proofs.map(|it| (it.root.voter, it.clone())).collect();
        by_signer.into_values().collect()
    }

    fn matches_agreed_result(&self, reply: &SignedReply) -> bool {
        reply.root.vote.sequence == self.agreed.sequence && reply.result == self.agreed.result
    }
}
