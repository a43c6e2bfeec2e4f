//! One slot, read: who is in it, and in which part.

use synod_spec::Kind;

use super::JobView;
use crate::{Desired, ObservedInstance};

/// Where an instance stands between made and gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RunState {
    /// It ended, or nobody runs it: its node is gone, or it never had one.
    Dead,
    /// It was never started.
    Held,
    /// It runs, or its agent is about to start it.
    Live,
    /// It was asked to end and has not yet.
    Stopping,
}

pub(super) fn run_state(view: &JobView<'_>, observed: ObservedInstance<'_>) -> RunState {
    let ObservedInstance { instance, status } = observed;
    if observed.is_exited() {
        return RunState::Dead;
    }
    if instance.desired == Desired::Hold && status.is_none() {
        return RunState::Held;
    }
    let node_exists = |name: &String| view.nodes.iter().any(|load| load.node.name == *name);
    if !instance.node.as_ref().is_some_and(node_exists) {
        return RunState::Dead;
    }
    if instance.desired == Desired::Stop { RunState::Stopping } else { RunState::Live }
}

/// The instances of a slot by the part that they play.
#[derive(Debug)]
pub(super) struct SlotInstances<'a> {
    pub(super) number: u32,
    /// A task's good end.
    pub(super) done: Option<ObservedInstance<'a>>,
    /// The one that runs, or is held to run, what the job asks for now.
    pub(super) current: Option<ObservedInstance<'a>>,
    /// One of an earlier version that has its work until it is replaced.
    pub(super) old: Option<ObservedInstance<'a>>,
    /// What must go whatever happens: doubles, and all of earlier versions that never served.
    pub(super) surplus: Vec<ObservedInstance<'a>>,
    /// What is on its way out and works on the same directory.
    stopping: usize,
    /// What has ended, oldest first.
    pub(super) dead: Vec<ObservedInstance<'a>>,
    /// Whether it is this slot's turn to be replaced.
    pub(super) should_replace: bool,
    /// Whether the version that is wanted was tried here beside the earlier one, and failed.
    pub(super) current_attempted: bool,
    /// Whether no other slot has one of an earlier version.
    pub(super) is_last: bool,
}

impl<'a> SlotInstances<'a> {
    pub(super) fn new(view: &JobView<'a>, number: u32) -> Self {
        let mut instances = view.instances.clone();
        instances.retain(|observed| observed.instance.slot == number);
        instances.sort_by_key(|observed| (observed.instance.serial(), &observed.instance.id));
        let mut slot = Self {
            number,
            done: None,
            current: None,
            old: None,
            surplus: Vec::new(),
            stopping: 0,
            dead: Vec::new(),
            should_replace: false,
            current_attempted: false,
            is_last: false,
        };
        for observed in instances {
            slot.add(view, observed);
        }
        slot
    }

    /// Takes in the next instance; later ones win over earlier ones of the same part.
    fn add(&mut self, view: &JobView<'a>, observed: ObservedInstance<'a>) {
        let is_current = observed.is_current(view.job);
        let state = run_state(view, observed);
        // Held, and yet somebody runs it: nothing that this control plane did.
        let is_inconsistent = state == RunState::Live && observed.instance.desired == Desired::Hold;
        match state {
            RunState::Dead => {
                if view.job.spec.kind == Kind::Task && is_current && observed.is_done() {
                    self.done = Some(observed);
                }
                self.current_attempted |= is_current;
                self.dead.push(observed);
            }
            RunState::Held | RunState::Live if is_current && !is_inconsistent => {
                let better = |old: &ObservedInstance<'_>| rank(view, observed) >= rank(view, *old);
                let wins = self.current.as_ref().is_none_or(better);
                let loser = if wins { self.current.replace(observed) } else { Some(observed) };
                self.add_surplus(view, loser);
            }
            RunState::Live if has_work(view, observed) => {
                let better = |old: &ObservedInstance<'_>| observed.is_ready() || !old.is_ready();
                let wins = self.old.as_ref().is_none_or(better);
                let loser = if wins { self.old.replace(observed) } else { Some(observed) };
                self.add_surplus(view, loser);
            }
            RunState::Held | RunState::Live => self.add_surplus(view, Some(observed)),
            RunState::Stopping => {
                self.stopping += usize::from(uses_current_directory(view, observed))
            }
        }
    }

    fn add_surplus(&mut self, view: &JobView<'a>, loser: Option<ObservedInstance<'a>>) {
        let Some(loser) = loser else { return };
        let is_live = run_state(view, loser) == RunState::Live;
        self.stopping += usize::from(is_live && uses_current_directory(view, loser));
        self.surplus.push(loser);
    }

    /// How many are on their way out, those included that are told so now.
    pub(super) fn stopping(&self) -> usize {
        self.stopping
    }

    /// The last one that has ended, on the directory that the next one is to own.
    pub(super) fn last_dead(&self, view: &JobView<'_>) -> Option<ObservedInstance<'a>> {
        self.dead.iter().rfind(|dead| uses_current_directory(view, **dead)).copied()
    }

    /// Whether the slot serves and nothing about it is under way.
    pub(super) fn is_stable(&self) -> bool {
        let current_is_ready = self.current.is_some_and(|current| current.is_ready());
        self.done.is_some() || current_is_ready || self.is_outdated()
    }

    /// Whether the slot serves with an earlier version, and its replacing has not begun.
    pub(super) fn is_outdated(&self) -> bool {
        self.old.is_some() && self.current.is_none() && !self.current_attempted
    }

    /// Whether the slot serves with an earlier version, and its replacing has begun.
    pub(super) fn is_rolling(&self) -> bool {
        self.old.is_some() && !self.is_outdated()
    }
}

/// Whether the slot's next instance is to own the directory of this one, if it owns any.
fn uses_current_directory(view: &JobView<'_>, observed: ObservedInstance<'_>) -> bool {
    observed.instance.directory == view.job.directories.current
}

/// Whether an instance of an earlier version does something that its end would cut off: a service that took
/// requests, and may again, or a task that is under way.
fn has_work(view: &JobView<'_>, observed: ObservedInstance<'_>) -> bool {
    let ObservedInstance { instance, status } = observed;
    let is_claimed = |port: &u16| view.ports_to_release.contains(port);
    if status.is_some_and(|status| status.ports.values().any(is_claimed)) {
        return false;
    }
    match view.job.spec.kind {
        Kind::Service => observed.is_ready() || observed.is_running() && observed.has_served(),
        // A restart is asked for by somebody who means the one that runs.
        Kind::Task => {
            observed.is_running() && instance.restart_nonce >= view.job.manual_restart_nonce
        }
    }
}

/// Of two current instances of a slot the one to keep has the greater rank.
fn rank(view: &JobView<'_>, observed: ObservedInstance<'_>) -> (bool, bool) {
    (observed.is_ready(), run_state(view, observed) == RunState::Live)
}
