//! Predicates over an instance's desired and observed state.

use std::collections::BTreeMap;

use synod_spec::Kind;

use crate::{Desired, ExitCause, Instance, InstanceStatus, Job, Phase};

/// An instance with its status, if its agent has reported one.
#[derive(Clone, Copy, Debug)]
pub struct ObservedInstance<'a> {
    pub instance: &'a Instance,
    pub status: Option<&'a InstanceStatus>,
}

pub(crate) fn group_by_slot<'a>(
    instances: &[ObservedInstance<'a>],
) -> BTreeMap<u32, Vec<ObservedInstance<'a>>> {
    let mut slots = BTreeMap::<_, Vec<_>>::new();
    for observed in instances {
        slots.entry(observed.instance.slot).or_default().push(*observed);
    }
    slots
}

impl ObservedInstance<'_> {
    /// Returns whether the instance has the job's current version, restart nonce and directory.
    #[must_use]
    pub fn is_current(&self, job: &Job) -> bool {
        let Instance { version, restart_nonce, directory, .. } = self.instance;
        *version == job.version
            && *restart_nonce == job.restart_nonce
            && *directory == job.directories.current
    }

    /// Returns whether the instance is filling the directory of a rebuild.
    #[must_use]
    pub fn is_rebuilding(&self, job: &Job) -> bool {
        job.directories.next == Some(self.instance.directory)
    }

    #[must_use]
    pub fn is_exited(&self) -> bool {
        self.is_in(Phase::Exited)
    }

    /// Returns whether the instance is serving requests and should keep running.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.is_running() && self.status.is_some_and(|status| status.ready)
    }

    /// Returns whether the instance has ever been ready.
    #[must_use]
    pub fn has_served(&self) -> bool {
        self.status.is_some_and(|status| status.ready || status.ready_ms.is_some())
    }

    /// Returns whether the instance is running and should keep running.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.instance.desired == Desired::Run
            && self.is_in(Phase::Running)
            && !self.instance.waits_for_node()
    }

    /// Returns whether requests may still reach the instance, whatever its desired state. An
    /// instance leaves the draining phase, or reports standby, only once the gateway has stopped
    /// using it.
    #[must_use]
    pub fn may_serve(&self) -> bool {
        let is_standby = self.status.is_some_and(|status| status.standby_address.is_some());
        self.is_in(Phase::Running) && !is_standby || self.is_in(Phase::Draining)
    }

    /// Returns whether the instance exited successfully on its own.
    #[must_use]
    pub fn is_done(&self) -> bool {
        let exit = self.status.and_then(|status| status.exit.as_ref());
        self.instance.desired == Desired::Run
            && self.is_exited()
            && exit.is_some_and(|exit| !exit.failure)
    }

    /// Returns whether the instance has completed the job, so that its slot needs no other.
    #[must_use]
    pub fn has_finished(&self, job: &Job) -> bool {
        // A server also exits successfully when its machine shuts down.
        let exit = self.status.and_then(|status| status.exit.as_ref());
        let is_lost = job.spec.kind == Kind::Service && exit.is_some_and(|exit| exit.unobserved);
        job.spec.can_finish() && self.is_current(job) && self.is_done() && !is_lost
    }

    /// Returns the cause of the exit if the instance failed.
    #[must_use]
    pub fn failure(&self) -> Option<&ExitCause> {
        let exit = self.status.filter(|_| self.is_exited())?.exit.as_ref()?;
        exit.failure.then_some(&exit.cause)
    }

    fn is_in(&self, phase: Phase) -> bool {
        self.status.is_some_and(|status| status.phase == phase)
    }
}
