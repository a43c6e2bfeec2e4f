//! Keeps connections to the members of the current roster, and follows roster changes.
//!
//! Each member is polled for new handovers every few seconds, and immediately when its reply names
//! a newer epoch. A handover carries its own certificate, so a single source is enough.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use synod_base::MemberId;
use synod_crypto::Ed25519;
use synod_pbft::{Committee, EpochChain, Handover, RosterMember};
use synod_remote::wire::{NativeCall, NativeReply, PbftMemberReport};
use synod_store::{ClusterChangeError, Error};
use synod_task::{TaskKind, Tasks};
use tokio::sync::{Notify, watch};

use crate::link::MemberLink;

/// The regular interval between polls, which also keep the connection alive.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The reason in `Error::Denied` if the client's roster belongs to a different store.
pub const FOUNDING_ROSTER_MISMATCH: &str = "the members were founded with another roster; use the file that \
                                  they were first started with, or one from `synod roster export`";

const HANDOVER_POLLER: TaskKind = TaskKind::transient("quorum-roster");
const LINK: TaskKind = TaskKind::transient("quorum-link");

#[derive(Debug)]
pub(crate) struct MemberPool {
    roster: watch::Sender<Arc<ConnectedRoster>>,
    store_kinds: watch::Sender<BTreeMap<MemberId, ServedStore>>,
    faulty: Mutex<BTreeSet<String>>,
    tasks: Tasks,
}

/// The known epochs, with a handle for each member of the latest one.
#[derive(Debug)]
pub(crate) struct ConnectedRoster {
    pub(crate) epochs: EpochChain,
    pub(crate) handles: Vec<RosterMemberHandle>,
}

#[derive(Clone, Debug)]
pub(crate) struct RosterMemberHandle {
    pub(crate) id: MemberId,
    pub(crate) link: MemberLink,
    address: String,
    poll_now: Arc<Notify>,
    tasks: Tasks,
}

/// The kind of store that a member claims to serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ServedStore {
    OtherCluster,
    SameCluster,
    Raft,
}

impl MemberPool {
    /// Starts connecting to all members.
    pub(crate) fn start(epochs: EpochChain, tasks: Tasks) -> Arc<Self> {
        let roster = watch::Sender::new(Arc::new(ConnectedRoster { epochs, handles: Vec::new() }));
        let (store_kinds, faulty) = (watch::Sender::default(), Mutex::default());
        let members = Arc::new(Self { roster, store_kinds, faulty, tasks });
        members
            .roster
            .send_modify(|roster| *roster = members.connect_roster(roster, roster.epochs.clone()));
        members
    }

    pub(crate) fn roster(&self) -> Arc<ConnectedRoster> {
        Arc::clone(&self.roster.borrow())
    }

    pub(crate) fn watch_roster(&self) -> watch::Receiver<Arc<ConnectedRoster>> {
        self.roster.subscribe()
    }

    pub(crate) fn faulty(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.faulty.lock().expect("lock poisoned")
    }

    /// Waits until a quorum of the newest roster has confirmed that it knows no newer one.
    pub(crate) async fn wait_for_quorum(&self, timeout: Duration) -> Result<(), Error> {
        let mut store_kinds = self.store_kinds.subscribe();
        let ready = async {
            loop {
                let reported = store_kinds.borrow_and_update().clone();
                if let Some(verdict) = self.roster().check_store(&reported) {
                    return verdict;
                }
                store_kinds.changed().await.expect("`self` keeps the sender");
            }
        };
        tokio::time::timeout(timeout, ready).await.unwrap_or_else(|_| {
            let (roster, store_kinds) = (self.roster(), self.store_kinds.borrow().clone());
            let details = roster.describe_members(|id| match store_kinds.get(&id) {
                Some(ServedStore::OtherCluster) => Some("it serves another cluster".into()),
                Some(ServedStore::SameCluster) => Some("responded".into()),
                Some(ServedStore::Raft) => Some("it runs Raft".into()),
                None => None,
            });
            let needed = roster.committee().roster.quorum();
            let reason =
                format!("fewer than {needed} members responded within {timeout:?} ({details})");
            Err(Error::Unreachable { reason })
        })
    }

    /// Connects to the latest roster of `epochs`. Members whose address is unchanged keep their
    /// connections.
    fn connect_roster(
        self: &Arc<Self>,
        old: &ConnectedRoster,
        epochs: EpochChain,
    ) -> Arc<ConnectedRoster> {
        let mut leaving = old.handles.clone();
        let handle = |member: &RosterMember| {
            let stays = |handle: &RosterMemberHandle| {
                handle.id == member.id && handle.address == member.client_address
            };
            let reused = leaving.iter().position(stays).map(|index| leaving.swap_remove(index));
            reused.unwrap_or_else(|| self.connect_member(member))
        };
        let handles = epochs.current().roster.members().iter().map(handle).collect();
        leaving.iter().for_each(|handle| handle.tasks.cancel());
        Arc::new(ConnectedRoster { epochs, handles })
    }

    fn connect_member(self: &Arc<Self>, member: &RosterMember) -> RosterMemberHandle {
        let handle = RosterMemberHandle {
            id: member.id,
            link: MemberLink::default(),
            address: member.client_address.clone(),
            poll_now: Arc::default(),
            tasks: self.tasks.child(),
        };
        handle.tasks.spawn(LINK, handle.link.clone().run(handle.address.clone()));
        handle.tasks.spawn(HANDOVER_POLLER, Arc::clone(self).poll_handovers(handle.clone()));
        handle
    }

    async fn poll_handovers(self: Arc<Self>, handle: RosterMemberHandle) {
        loop {
            let known_epoch = self.roster().committee().epoch;
            let kind = match handle.link.call(NativeCall::Overview(known_epoch)).await {
                Ok(NativeReply::Report(report)) => self.on_report(&report),
                Err(ClusterChangeError::Store(Error::Unsupported { .. })) => {
                    Some(ServedStore::Raft)
                }
                _ => None,
            };
            if let Some(kind) = kind {
                self.store_kinds.send_modify(|store_kinds| _ = store_kinds.insert(handle.id, kind));
            }
            tokio::time::sleep(POLL_INTERVAL_MIN).await;
            if kind.is_some() {
                let _ = tokio::time::timeout(POLL_INTERVAL, handle.poll_now.notified()).await;
            }
        }
    }

    /// Applies a member's report. Returns `None` if the member may have more handovers.
    fn on_report(self: &Arc<Self>, report: &PbftMemberReport) -> Option<ServedStore> {
        if report.cluster != self.roster().committee().cluster {
            return Some(ServedStore::OtherCluster);
        }
        if !report.handovers.is_empty() {
            self.apply_handovers(&report.handovers);
        }
        (report.handovers.len() < PbftMemberReport::HANDOVERS_MAX)
            .then_some(ServedStore::SameCluster)
    }

    fn apply_handovers(self: &Arc<Self>, handovers: &[Handover]) {
        let mut epochs = self.roster().epochs.clone();
        let known_epoch = epochs.current().epoch;
        let new_handovers =
            handovers.iter().skip_while(|handover| handover.certificate.vote.epoch < known_epoch);
        for handover in new_handovers {
            if !epochs.extend(&Ed25519, handover) {
                break;
            }
        }
        self.roster.send_if_modified(|roster| {
            let is_newer = epochs.current().epoch > roster.committee().epoch;
            if is_newer {
                tracing::info!(epoch = %epochs.current().epoch, "the store's roster has changed");
                *roster = self.connect_roster(roster, epochs);
            }
            is_newer
        });
    }
}

impl ConnectedRoster {
    pub(crate) fn committee(&self) -> &Committee {
        self.epochs.current()
    }

    /// Returns the members' names, sorted.
    pub(crate) fn names(&self, ids: &[MemberId]) -> Vec<String> {
        let members = self.committee().roster.members().iter();
        members.filter(|it| ids.contains(&it.id)).map(|it| it.name.clone()).collect()
    }

    /// Formats each member's `status`, or else its connection error, for an error message.
    pub(crate) fn describe_members(&self, status: impl Fn(MemberId) -> Option<String>) -> String {
        let line = |(member, handle): (&RosterMember, &RosterMemberHandle)| {
            let detail = status(handle.id).or_else(|| handle.link.last_error());
            format!("{}: {}", member.name, detail.as_deref().unwrap_or("no response"))
        };
        let members = self.committee().roster.members().iter();
        members.zip(&self.handles).map(line).collect::<Vec<_>>().join("; ")
    }

    /// Checks that the roster matches the store. Returns `None` until enough members have
    /// responded.
    fn check_store(
        &self,
        store_kinds: &BTreeMap<MemberId, ServedStore>,
    ) -> Option<Result<(), Error>> {
        let count = |it| {
            self.handles.iter().filter(|handle| store_kinds.get(&handle.id) == Some(&it)).count()
        };
        let roster = &self.committee().roster;
        if count(ServedStore::SameCluster) >= roster.quorum() {
            Some(Ok(()))
        } else if count(ServedStore::Raft) >= roster.weak_quorum() {
            let feature = "signed requests: it runs Raft, so connect without a roster";
            Some(Err(Error::Unsupported { feature: feature.into() }))
        } else if count(ServedStore::OtherCluster) >= roster.weak_quorum() {
            Some(Err(Error::Denied { reason: FOUNDING_ROSTER_MISMATCH.into() }))
        } else {
            None
        }
    }
}

impl RosterMemberHandle {
    /// Triggers an early poll for new handovers.
    pub(crate) fn poll_now(&self) {
        self.poll_now.notify_one();
    }
}
