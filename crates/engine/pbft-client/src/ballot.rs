//! One signed request on its way to all members, and what they say to it (PBFT §4.1).
//!
//! A result counts when f + 1 members have signed it. A refusal is unsigned and one member's word, so
//! that member is asked again after a pause. `refusals` says when refusals end a request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use synod_base::MemberId;
use synod_pbft::{AgreedResult, PbftRequestError, ReplyCollector, SignedReply, SignedRequest};
use synod_remote::wire::{self, Call};
use synod_store::BoxFuture;
use tokio::time::Instant;

use crate::link::Said;
use crate::members::{Circle, Members, Seat};
use crate::refusals::{self, Defeat};
use crate::roots::Roots;
use crate::text::tame;

/// The pause before a member that has refused is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How long replies may still come once an honest member has called the request stale.
const STALE_GRACE: Duration = Duration::from_secs(1);

pub(crate) struct Ballot {
    request: SignedRequest,
    members: Arc<Members>,
    circle: Arc<Circle>,
    /// Each gives the index of its seat.
    asks: FuturesUnordered<BoxFuture<'static, (usize, Said)>>,
    replies: ReplyCollector,
    /// The last reply, refusal or failure on each member's connection.
    received: BTreeMap<MemberId, SignedReply>,
    refusals: BTreeMap<MemberId, PbftRequestError>,
    failures: BTreeMap<MemberId, String>,
}

/// A request with a result. Members that have not replied yet still may.
pub(crate) struct Decided {
    ballot: Ballot,
    pub(crate) agreed: AgreedResult,
}

/// Which late replies have their signatures checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    All,
    /// A reply that says what is agreed cannot show a liar.
    Differing,
}

impl Ballot {
    /// Sends the request, and waits for its result.
    pub(crate) async fn hold(
        members: &Arc<Members>,
        request: SignedRequest,
        deadline: Instant,
    ) -> Result<Decided, Defeat> {
        let mut circles = members.circles();
        let circle = Arc::clone(&circles.borrow_and_update());
        let mut ballot = Self::new(Arc::clone(members), circle, request);
        let mut expiry = std::pin::pin!(tokio::time::sleep_until(deadline));
        loop {
            let agreed = tokio::select! {
                // Replies first: a result that is here counts.
                biased;
                Some((seat, said)) = ballot.asks.next() => ballot.on_said(seat, said),
                Ok(()) = circles.changed() => ballot.on_roster(&circles.borrow_and_update().clone()),
                () = &mut expiry => return Err(ballot.give_up()),
            };
            if let Some(agreed) = agreed {
                ballot.note_liars(&agreed);
                return Ok(Decided { ballot, agreed });
            }
            if let Some(defeat) = refusals::defeat(&ballot.circle, &ballot.refusals) {
                return Err(defeat);
            }
            if refusals::is_stale(&ballot.circle, &ballot.refusals) {
                let sooner = expiry.deadline().min(Instant::now() + STALE_GRACE);
                expiry.as_mut().reset(sooner);
            }
        }
    }

    fn new(members: Arc<Members>, circle: Arc<Circle>, request: SignedRequest) -> Self {
        let ask = |(at, seat): (usize, &Seat)| -> BoxFuture<'static, _> {
            let asked = seat.link.ask(Call::Order(request.clone()));
            Box::pin(async move { (at, asked.await) })
        };
        Self {
            asks: circle.seats.iter().enumerate().map(ask).collect(),
            replies: ReplyCollector::new(request.digest()),
            received: BTreeMap::new(),
            refusals: BTreeMap::new(),
            failures: BTreeMap::new(),
            request,
            members,
            circle,
        }
    }

    fn on_said(&mut self, at: usize, said: Said) -> Option<AgreedResult> {
        let id = self.circle.seats[at].id;
        self.refusals.remove(&id);
        match said {
            Ok(wire::Reply::Ordered(reply)) => return self.on_reply(at, *reply),
            Ok(wire::Reply::Declined(refusal)) => _ = self.refusals.insert(id, refusal),
            Ok(_) => _ = self.failures.insert(id, "it answered what was not asked".into()),
            Err(error) => _ = self.failures.insert(id, tame(&error)),
        }
        let (link, call) = (self.circle.seats[at].link.clone(), Call::Order(self.request.clone()));
        self.asks.push(Box::pin(async move {
            tokio::time::sleep(RETRY_PAUSE).await;
            (at, link.ask(call).await)
        }));
        None
    }

    fn on_reply(&mut self, at: usize, reply: SignedReply) -> Option<AgreedResult> {
        let (seat, committee) = (&self.circle.seats[at], self.circle.committee());
        if reply.root.vote.epoch > committee.epoch {
            seat.nudge();
        }
        let agreed = self.replies.add(&Roots, committee, &reply);
        self.received.insert(seat.id, reply);
        agreed
    }

    /// Asks the new roster, and counts the replies so far by its keys.
    fn on_roster(&mut self, circle: &Arc<Circle>) -> Option<AgreedResult> {
        let received = std::mem::take(&mut self.received);
        *self = Self::new(Arc::clone(&self.members), Arc::clone(circle), self.request.clone());
        let add = |_, reply| self.replies.add(&Roots, circle.committee(), reply);
        let agreed = received.values().fold(None, add);
        self.received = received;
        agreed
    }

    fn give_up(&self) -> Defeat {
        let troubles = self.circle.troubles(|id| {
            let replied = self.received.get(&id).map(|_| "replied".to_owned());
            let refused = self.refusals.get(&id).map(PbftRequestError::to_string);
            replied.or(refused).or_else(|| self.failures.get(&id).cloned())
        });
        let needed = self.circle.committee().roster.weak_quorum();
        let reason = format!("fewer than {needed} members have signed one result ({troubles})");
        match refusals::is_stale(&self.circle, &self.refusals) {
            true => Defeat::Stale(reason),
            false => Defeat::Undecided(reason),
        }
    }

    fn note_liars(&self, agreed: &AgreedResult) {
        for member in self.circle.names(&agreed.dissenters) {
            if self.members.liars().insert(member.clone()) {
                tracing::warn!(member, "a member has signed a result that others contradict");
            }
        }
    }
}

impl Decided {
    pub(crate) fn circle(&self) -> &Circle {
        &self.ballot.circle
    }

    pub(crate) fn request(&self) -> &SignedRequest {
        &self.ballot.request
    }

    /// Takes the replies of the other members, for at most `linger`.
    pub(crate) async fn hear(&mut self, linger: Duration, check: Check) {
        let hear_all = async {
            while let Some((seat, said)) = self.ballot.asks.next().await {
                if let Ok(wire::Reply::Ordered(reply)) = said
                    && (check == Check::All || !self.confirms(&reply))
                    && let Some(agreed) = self.ballot.on_reply(seat, *reply)
                    && agreed.result == self.agreed.result
                {
                    self.ballot.note_liars(&agreed);
                    self.agreed = agreed;
                }
            }
        };
        let _ = tokio::time::timeout(linger, hear_all).await;
    }

    /// One good reply of each voucher that has signed in an epoch that the client knows.
    pub(crate) fn proofs(&self) -> Vec<SignedReply> {
        let committee = self.circle().committee();
        let proofs = self.ballot.received.values().filter(|reply| {
            self.confirms(reply)
                && reply.request == self.request().digest()
                && reply.root.vote.epoch <= committee.epoch
                && reply.is_signed(&Roots, committee)
        });
        let by_signer: BTreeMap<_, _> = proofs.map(|it| (it.root.voter, it.clone())).collect();
        by_signer.into_values().collect()
    }

    fn confirms(&self, reply: &SignedReply) -> bool {
        reply.root.vote.sequence == self.agreed.sequence && reply.result == self.agreed.result
    }
}
