//! Classifies the instances of a slot.

use synod_spec::Kind;

use super::JobView;
use crate::{Desired, ObservedInstance};

/// The planner's view of an instance's lifecycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RunState {
    /// The instance exited, or its node is gone or was never assigned.
    Dead,
    /// The instance was never started.
    Held,
    /// The instance is running, or its agent is about to start it.
    Live,
    /// A stop was requested, and the instance has not exited yet.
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
    let is_lost = match view.cluster {
        Some(cluster) => cluster.is_lost(instance),
        None => !instance.node.as_ref().is_some_and(node_exists),
    };
    if is_lost {
        return RunState::Dead;
    }
    if instance.desired == Desired::Stop { RunState::Stopping } else { RunState::Live }
}

/// The instances of a slot, by role.
#[derive(Debug)]
pub(super) struct SlotInstances<'a> {
    pub(super) number: u32,
    /// The instance that finished successfully.
    pub(super) done: Option<ObservedInstance<'a>>,
    /// The running or held instance of the current version.
    pub(super) current: Option<ObservedInstance<'a>>,
    /// An instance of an older version, or on the wrong node, that works until it is replaced.
    pub(super) old: Option<ObservedInstance<'a>>,
    /// Instances to remove in any case: duplicates, and outdated instances that never served.
    pub(super) surplus: Vec<ObservedInstance<'a>>,
    /// The number of stopping instances that use the current data directory.
    stopping: usize,
    /// Exited or lost instances, oldest first.
    pub(super) dead: Vec<ObservedInstance<'a>>,
    /// Whether it is this slot's turn to be replaced.
    pub(super) should_replace: bool,
    /// Whether an instance of the current version has already run in this slot and exited.
    pub(super) current_attempted: bool,
    /// Whether no other slot has an instance of an older version.
    pub(super) is_last_to_update: bool,
}

impl<'a> SlotInstances<'a> {
    pub(super) fn new(
        view: &JobView<'a>,
        number: u32,
        mut instances: Vec<ObservedInstance<'a>>,
    ) -> Self {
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
            is_last_to_update: false,
        };
        for observed in instances {
            slot.add(view, observed);
        }
        slot
    }

    /// Classifies an instance. Of two equal candidates for a role, the later one wins.
    fn add(&mut self, view: &JobView<'a>, observed: ObservedInstance<'a>) {
        let is_current = observed.is_current(view.job);
        let state = run_state(view, observed);
        // Held but running: this control plane never produces that state.
        let is_inconsistent = state == RunState::Live && observed.instance.desired == Desired::Hold;
        let must_move = view.cluster.is_some_and(|cluster| cluster.is_misplaced(observed.instance));
        match state {
            RunState::Dead => {
                if observed.has_finished(view.job) {
                    self.done = Some(observed);
                }
                self.current_attempted |= is_current;
                self.dead.push(observed);
            }
            RunState::Held | RunState::Live if is_current && !is_inconsistent && !must_move => {
                let better = |old: &ObservedInstance<'_>| rank(view, observed) >= rank(view, *old);
                let wins = self.current.as_ref().is_none_or(better);
                let loser = if wins { self.current.replace(observed) } else { Some(observed) };
                self.add_surplus(view, loser);
            }
            RunState::Live if has_work(view, observed) => {
                let rank = |it: &ObservedInstance<'_>| {
                    (it.is_ready(), !view.job.is_superseded(it.instance))
                };
                let better = |old: &ObservedInstance<'_>| rank(&observed) >= rank(old);
                let wins = self.old.as_ref().is_none_or(better);
                let loser = if wins { self.old.replace(observed) } else { Some(observed) };
                self.add_surplus(view, loser);
            }
            RunState::Held | RunState::Live => self.add_surplus(view, Some(observed)),
            RunState::Stopping => {
                self.stopping += usize::from(uses_current_directory(view, observed));
            }
        }
    }

    fn add_surplus(&mut self, view: &JobView<'a>, loser: Option<ObservedInstance<'a>>) {
        let Some(loser) = loser else { return };
        let is_live = run_state(view, loser) == RunState::Live;
        self.stopping += usize::from(is_live && uses_current_directory(view, loser));
        self.surplus.push(loser);
    }

    /// Returns the number of stopping instances, including those that this plan stops.
    pub(super) fn stopping_count(&self) -> usize {
        self.stopping
    }

    /// Returns the newest dead instance that used the current data directory.
    pub(super) fn last_dead(&self, view: &JobView<'_>) -> Option<ObservedInstance<'a>> {
        self.dead.iter().rfind(|dead| uses_current_directory(view, **dead)).copied()
    }

    /// Returns whether the slot is serving and no replacement is in progress.
    pub(super) fn is_stable(&self) -> bool {
        let current_is_ready = self.current.is_some_and(|current| current.is_ready());
        self.done.is_some() || current_is_ready || self.is_outdated()
    }

    /// Returns whether the slot serves an older version and its replacement has not started.
    pub(super) fn is_outdated(&self) -> bool {
        self.old.is_some() && self.current.is_none() && !self.current_attempted
    }

    /// Returns whether the slot serves an older version and its replacement has started.
    pub(super) fn is_rolling(&self) -> bool {
        self.old.is_some() && !self.is_outdated()
    }
}

fn uses_current_directory(view: &JobView<'_>, observed: ObservedInstance<'_>) -> bool {
    observed.instance.directory == view.job.directories.current
}

/// Returns whether stopping an outdated instance would interrupt work: it is a service that has
/// been ready and may be again, or a running task.
fn has_work(view: &JobView<'_>, observed: ObservedInstance<'_>) -> bool {
    let ObservedInstance { instance, status } = observed;
    // The instance of an aborted rebuild may become ready, but its directory is incomplete.
    if instance.directory > view.job.directories.current {
        return false;
    }
    let is_claimed = |port: &u16| view.ports_to_release.contains(port);
    if status
        .is_some_and(|status| !status.has_private_ports && status.ports.values().any(is_claimed))
    {
        return false;
    }
    match view.job.spec.kind {
        Kind::Service => observed.is_ready() || observed.is_running() && observed.has_served(),
        // A manual restart is meant to interrupt the running task.
        Kind::Task => {
            observed.is_running() && instance.restart_nonce >= view.job.manual_restart_nonce
        }
    }
}

/// Ranks the current instances of a slot. The highest is kept.
fn rank(view: &JobView<'_>, observed: ObservedInstance<'_>) -> (bool, bool) {
    (observed.is_ready(), run_state(view, observed) == RunState::Live)
}
