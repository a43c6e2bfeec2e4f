//! One slot, read: who is in it, and in which part.

use synod_spec::Kind;

use super::View;
use crate::{Desired, Observed};

/// Where an instance stands between made and gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// It ended, or nobody runs it: its node is gone, or it never had one.
    Dead,
    /// It was never started.
    Held,
    /// It runs, or its agent is about to start it.
    Live,
    /// It was asked to end and has not yet.
    Stopping,
}

pub(super) fn standing(view: &View<'_>, observed: Observed<'_>) -> Standing {
    let Observed { instance, status } = observed;
    if observed.is_exited() {
        return Standing::Dead;
    }
    if instance.desired == Desired::Hold && status.is_none() {
        return Standing::Held;
    }
    let lives_on = |name: &String| view.nodes.iter().any(|load| load.node.name == *name);
    if !instance.node.as_ref().is_some_and(lives_on) {
        return Standing::Dead;
    }
    if instance.desired == Desired::Stop { Standing::Stopping } else { Standing::Live }
}

/// The instances of a slot by the part that they play.
#[derive(Debug)]
pub(super) struct Slot<'a> {
    pub(super) number: u32,
    /// A task's good end.
    pub(super) done: Option<Observed<'a>>,
    /// The one that runs, or is held to run, what the job asks for now.
    pub(super) fresh: Option<Observed<'a>>,
    /// One of an earlier version that has its work until it is replaced.
    pub(super) earlier: Option<Observed<'a>>,
    /// What must go whatever happens: doubles, and all of earlier versions that never served.
    pub(super) surplus: Vec<Observed<'a>>,
    /// What is on its way out and works on the same directory.
    leaving: usize,
    /// What has ended, oldest first.
    pub(super) dead: Vec<Observed<'a>>,
    /// Whether it is this slot's turn to be replaced.
    pub(super) roll: bool,
    /// Whether the version that is wanted was tried here beside the earlier one, and failed.
    pub(super) tried: bool,
    /// Whether no other slot has one of an earlier version.
    pub(super) is_last: bool,
}

impl<'a> Slot<'a> {
    pub(super) fn new(view: &View<'a>, number: u32) -> Self {
        let mut here = view.instances.clone();
        here.retain(|observed| observed.instance.slot == number);
        here.sort_by_key(|observed| (observed.instance.serial(), &observed.instance.id));
        let mut slot = Self {
            number,
            done: None,
            fresh: None,
            earlier: None,
            surplus: Vec::new(),
            leaving: 0,
            dead: Vec::new(),
            roll: false,
            tried: false,
            is_last: false,
        };
        for observed in here {
            slot.add(view, observed);
        }
        slot
    }

    /// Takes in the next instance; later ones win over earlier ones of the same part.
    fn add(&mut self, view: &View<'a>, observed: Observed<'a>) {
        let is_current = observed.is_current(view.job);
        let standing = standing(view, observed);
        // Held, and yet somebody runs it: nothing that this control plane did.
        let is_odd = standing == Standing::Live && observed.instance.desired == Desired::Hold;
        match standing {
            Standing::Dead => {
                if view.job.spec.kind == Kind::Task && is_current && observed.is_done() {
                    self.done = Some(observed);
                }
                self.tried |= is_current;
                self.dead.push(observed);
            }
            Standing::Held | Standing::Live if is_current && !is_odd => {
                let better = |old: &Observed<'_>| rank(view, observed) >= rank(view, *old);
                let wins = self.fresh.as_ref().is_none_or(better);
                let loser = if wins { self.fresh.replace(observed) } else { Some(observed) };
                self.give_up(view, loser);
            }
            Standing::Live if has_work(view, observed) => {
                let better = |old: &Observed<'_>| observed.is_ready() || !old.is_ready();
                let wins = self.earlier.as_ref().is_none_or(better);
                let loser = if wins { self.earlier.replace(observed) } else { Some(observed) };
                self.give_up(view, loser);
            }
            Standing::Held | Standing::Live => self.give_up(view, Some(observed)),
            Standing::Stopping => self.leaving += usize::from(owns_current(view, observed)),
        }
    }

    fn give_up(&mut self, view: &View<'a>, loser: Option<Observed<'a>>) {
        let Some(loser) = loser else { return };
        let is_live = standing(view, loser) == Standing::Live;
        self.leaving += usize::from(is_live && owns_current(view, loser));
        self.surplus.push(loser);
    }

    /// How many are on their way out, those included that are told so now.
    pub(super) fn stopping(&self) -> usize {
        self.leaving
    }

    /// The last one that has ended, on the directory that the next one is to own.
    pub(super) fn last(&self, view: &View<'_>) -> Option<Observed<'a>> {
        self.dead.iter().rfind(|dead| owns_current(view, **dead)).copied()
    }

    /// Whether the slot serves and nothing about it is under way.
    pub(super) fn is_calm(&self) -> bool {
        let fresh_serves = self.fresh.is_some_and(|fresh| fresh.is_ready());
        self.done.is_some() || fresh_serves || self.is_outdated()
    }

    /// Whether the slot serves with an earlier version, and its replacing has not begun.
    pub(super) fn is_outdated(&self) -> bool {
        self.earlier.is_some() && self.fresh.is_none() && !self.tried
    }

    /// Whether the slot serves with an earlier version, and its replacing has begun.
    pub(super) fn is_rolling(&self) -> bool {
        self.earlier.is_some() && !self.is_outdated()
    }
}

/// Whether the slot's next instance is to own the directory of this one, if it owns any.
fn owns_current(view: &View<'_>, observed: Observed<'_>) -> bool {
    observed.instance.directory == view.job.directories.current
}

/// Whether an instance of an earlier version does something that its end would cut off: a service that took
/// requests, and may again, or a task that is under way.
fn has_work(view: &View<'_>, observed: Observed<'_>) -> bool {
    let Observed { instance, status } = observed;
    let is_claimed = |port: &u16| view.ports_claimed.contains(port);
    if status.is_some_and(|status| status.ports.values().any(is_claimed)) {
        return false;
    }
    match view.job.spec.kind {
        Kind::Service => observed.is_ready() || observed.is_running() && observed.has_served(),
        // A restart is asked for by somebody who means the one that runs.
        Kind::Task => observed.is_running() && instance.restart_nonce >= view.job.asked_nonce,
    }
}

/// Of two current instances of a slot the one to keep has the greater rank.
fn rank(view: &View<'_>, observed: Observed<'_>) -> (bool, bool) {
    (observed.is_ready(), standing(view, observed) == Standing::Live)
}
