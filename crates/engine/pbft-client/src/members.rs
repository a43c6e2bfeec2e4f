//! The members that the client talks to, and how it follows changes of the roster.
//!
//! Each member is asked for new handovers every few seconds, and at once when its reply names a newer
//! epoch. A handover proves itself, so one member's word is enough.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use synod_base::MemberId;
use synod_crypto::Ed25519;
use synod_pbft::{Committee, EpochChain, Handover, RosterMember};
use synod_remote::wire::{Call, Reply, Standing};
use synod_store::{ChangeError, Error};
use synod_task::{TaskKind, Tasks};
use tokio::sync::{Notify, watch};

use crate::link::Link;

/// The longest and the shortest time between two questions. The first also keeps the connection alive.
const ASK_EVERY: Duration = Duration::from_secs(3);
const ASK_PAUSE: Duration = Duration::from_millis(100);

/// The reason of `Error::Denied` when the roster is not that of the store.
pub const OTHER_FOUNDERS: &str = "the members were founded with another roster; use the file that \
                                  they were first started with, or one from `synod roster export`";

const FOLLOW: TaskKind = TaskKind::errand("quorum-roster");
const LINK: TaskKind = TaskKind::errand("quorum-link");

#[derive(Debug)]
pub(crate) struct Members {
    circle: watch::Sender<Arc<Circle>>,
    stores: watch::Sender<BTreeMap<MemberId, Serves>>,
    liars: Mutex<BTreeSet<String>>,
    tasks: Tasks,
}

/// The epochs that are known, and a seat for each member of the last.
#[derive(Debug)]
pub(crate) struct Circle {
    pub(crate) epochs: EpochChain,
    pub(crate) seats: Vec<Seat>,
}

#[derive(Clone, Debug)]
pub(crate) struct Seat {
    pub(crate) id: MemberId,
    pub(crate) link: Link,
    address: String,
    nudge: Arc<Notify>,
    tasks: Tasks,
}

/// Which store a member says that it serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Serves {
    Another,
    Ours,
    Raft,
}

impl Members {
    /// Begins to connect to all members.
    pub(crate) fn start(epochs: EpochChain, tasks: Tasks) -> Arc<Self> {
        let circle = watch::Sender::new(Arc::new(Circle { epochs, seats: Vec::new() }));
        let (stores, liars) = (watch::Sender::default(), Mutex::default());
        let members = Arc::new(Self { circle, stores, liars, tasks });
        members.circle.send_modify(|circle| *circle = members.seat(circle, circle.epochs.clone()));
        members
    }

    pub(crate) fn circle(&self) -> Arc<Circle> {
        Arc::clone(&self.circle.borrow())
    }

    pub(crate) fn circles(&self) -> watch::Receiver<Arc<Circle>> {
        self.circle.subscribe()
    }

    pub(crate) fn liars(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.liars.lock().expect("nothing panics under the lock")
    }

    /// Waits until a quorum of the newest roster has said that it knows no newer one.
    pub(crate) async fn meet(&self, patience: Duration) -> Result<(), Error> {
        let mut stores = self.stores.subscribe();
        let met = async {
            loop {
                let said = stores.borrow_and_update().clone();
                if let Some(verdict) = self.circle().judge(&said) {
                    return verdict;
                }
                stores.changed().await.expect("`self` keeps the sender");
            }
        };
        tokio::time::timeout(patience, met).await.unwrap_or_else(|_| {
            let (circle, stores) = (self.circle(), self.stores.borrow().clone());
            let troubles = circle.troubles(|id| match stores.get(&id) {
                Some(Serves::Another) => Some("it serves another cluster".into()),
                Some(Serves::Ours) => Some("answered".into()),
                Some(Serves::Raft) => Some("it runs Raft".into()),
                None => None,
            });
            let needed = circle.committee().roster.quorum();
            let reason = format!("fewer than {needed} answered within {patience:?} ({troubles})");
            Err(Error::Unreachable { reason })
        })
    }

    /// The circle of `epochs`. Members that stay where they are keep their connections.
    fn seat(self: &Arc<Self>, old: &Circle, epochs: EpochChain) -> Arc<Circle> {
        let mut leaving = old.seats.clone();
        let seat = |member: &RosterMember| {
            let stays = |seat: &Seat| seat.id == member.id && seat.address == member.client_address;
            let kept = leaving.iter().position(stays).map(|at| leaving.swap_remove(at));
            kept.unwrap_or_else(|| self.new_seat(member))
        };
        let seats = epochs.current().roster.members().iter().map(seat).collect();
        leaving.iter().for_each(|seat| seat.tasks.cancel());
        Arc::new(Circle { epochs, seats })
    }

    fn new_seat(self: &Arc<Self>, member: &RosterMember) -> Seat {
        let seat = Seat {
            id: member.id,
            link: Link::default(),
            address: member.client_address.clone(),
            nudge: Arc::default(),
            tasks: self.tasks.child(),
        };
        seat.tasks.spawn(LINK, seat.link.clone().run(seat.address.clone()));
        seat.tasks.spawn(FOLLOW, Arc::clone(self).follow(seat.clone()));
        seat
    }

    async fn follow(self: Arc<Self>, seat: Seat) {
        loop {
            let known = self.circle().committee().epoch;
            let serves = match seat.link.ask(Call::Overview(known)).await {
                Ok(Reply::Standing(standing)) => self.on_standing(&standing),
                Err(ChangeError::Store(Error::Unsupported { .. })) => Some(Serves::Raft),
                _ => None,
            };
            if let Some(serves) = serves {
                self.stores.send_modify(|stores| _ = stores.insert(seat.id, serves));
            }
            tokio::time::sleep(ASK_PAUSE).await;
            if serves.is_some() {
                let _ = tokio::time::timeout(ASK_EVERY, seat.nudge.notified()).await;
            }
        }
    }

    /// Answers `None` if the member has more to tell.
    fn on_standing(self: &Arc<Self>, standing: &Standing) -> Option<Serves> {
        if standing.cluster != self.circle().committee().cluster {
            return Some(Serves::Another);
        }
        if !standing.handovers.is_empty() {
            self.learn(&standing.handovers);
        }
        (standing.handovers.len() < Standing::HANDOVERS_MAX).then_some(Serves::Ours)
    }

    fn learn(self: &Arc<Self>, handovers: &[Handover]) {
        let mut epochs = self.circle().epochs.clone();
        let known = epochs.current().epoch;
        let news = handovers.iter().skip_while(|handover| handover.certificate.vote.epoch < known);
        for handover in news {
            if !epochs.extend(&Ed25519, handover) {
                break;
            }
        }
        self.circle.send_if_modified(|circle| {
            let is_newer = epochs.current().epoch > circle.committee().epoch;
            if is_newer {
                tracing::info!(epoch = %epochs.current().epoch, "the store's roster has changed");
                *circle = self.seat(circle, epochs);
            }
            is_newer
        });
    }
}

impl Circle {
    pub(crate) fn committee(&self) -> &Committee {
        self.epochs.current()
    }

    /// The members' names, sorted.
    pub(crate) fn names(&self, ids: &[MemberId]) -> Vec<String> {
        let members = self.committee().roster.members().iter();
        members.filter(|it| ids.contains(&it.id)).map(|it| it.name.clone()).collect()
    }

    /// For an error: what each member has `said`, or why it is not connected.
    pub(crate) fn troubles(&self, said: impl Fn(MemberId) -> Option<String>) -> String {
        let line = |(member, seat): (&RosterMember, &Seat)| {
            let trouble = said(seat.id).or_else(|| seat.link.trouble());
            format!("{}: {}", member.name, trouble.as_deref().unwrap_or("no answer"))
        };
        let members = self.committee().roster.members().iter();
        members.zip(&self.seats).map(line).collect::<Vec<_>>().join("; ")
    }

    /// Whether the roster fits the store, once enough members have answered.
    fn judge(&self, stores: &BTreeMap<MemberId, Serves>) -> Option<Result<(), Error>> {
        let count = |it| self.seats.iter().filter(|seat| stores.get(&seat.id) == Some(&it)).count();
        let roster = &self.committee().roster;
        if count(Serves::Ours) >= roster.quorum() {
            Some(Ok(()))
        } else if count(Serves::Raft) >= roster.weak_quorum() {
            let what = "signed requests: it runs Raft, so connect without a roster";
            Some(Err(Error::Unsupported { what: what.into() }))
        } else if count(Serves::Another) >= roster.weak_quorum() {
            Some(Err(Error::Denied { reason: OTHER_FOUNDERS.into() }))
        } else {
            None
        }
    }
}

impl Seat {
    /// Has the member asked for new handovers soon.
    pub(crate) fn nudge(&self) {
        self.nudge.notify_one();
    }
}
