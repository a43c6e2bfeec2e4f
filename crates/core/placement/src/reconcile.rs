//! What should change so that a job's instances match it.
//!
//! The unit is the *slot*: a job for three instances has slots 0, 1 and 2, and each slot holds one
//! instance that runs what the job asks for now. Two may share a slot only while one replaces the
//! other. Each slot is read by itself (`slot`); what ties slots together is the roll: of the
//! slots that serve with an earlier version, one at a time is replaced, and the next only when
//! all others serve. While a rebuild fills another directory, the instance that does so is looked after by itself,
//! as the only one of such a job. Where the old instance must end before the new one starts, it serves until
//! nothing else keeps the new one. Where it need not, it rests for a moment when the new one is ready, and takes the
//! requests again should that one fail. One that has served and misses a probe is not given up for that,
//! and a task that is under way is never cut off by a change.

use std::collections::BTreeMap;

use synod_spec::{Kind, Need};

use crate::backoff::{
    NEVER_MS, RestartState, backoff, format_delay, given_up_message, is_backing_off,
    next_restart_state,
};
use crate::place::{PlacementRequest, place};
use crate::{
    DataDirectories, Desired, Instance, Job, JobState, JobSummary, NodeLoad, ObservedInstance,
    PortHolder, ServiceState, VersionRequirement, unmet_reason,
};

use slot::{RunState, SlotInstances, run_state};

mod slot;

/// How long an instance has to be ready before the one that served before it ends.
const MIN_READY_MS: u64 = 3_000;

/// What [`reconcile`] looks at.
#[derive(Clone, Debug)]
pub struct JobView<'a> {
    pub job: &'a Job,
    /// All its instances.
    pub instances: Vec<ObservedInstance<'a>>,
    /// How the services stand that it needs.
    pub needs: BTreeMap<String, JobSummary>,
    /// The services that need it, directly or not, that are to stop too and still have instances.
    pub dependents: Vec<String>,
    /// Whether a task that it needs is to work on its data directory, and waits until that is free.
    pub must_release_data: bool,
    /// Who has ports that it is to have.
    pub port_holders: Vec<PortHolder>,
    /// Ports that its instances of earlier versions have, and for which alone another service waits.
    pub ports_to_release: Vec<u16>,
    /// The nodes with all that is on them, this job's instances included. An instance on a node
    /// that is not listed is lost.
    pub nodes: &'a [NodeLoad],
    /// Ends the ids of instances made now. Must be greater than any used before.
    pub serial: u64,
}

/// What to do, in one transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReconcilePlan {
    /// The changes; no two touch the same instance.
    pub actions: Vec<ReconcileAction>,
    /// When to look again even if nothing changes, in milliseconds since the Unix epoch.
    pub wake_at_ms: Option<u64>,
    /// Whether an instance waits for room on a node.
    pub needs_capacity: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReconcileAction {
    /// Makes an instance, to hold or to run at once.
    Create(Instance),
    /// Writes down why an instance waits.
    Hold {
        /// The instance.
        id: String,
        /// A reason a line.
        wait_reasons: Vec<String>,
    },
    /// Deletes the record of an instance that ended, was never started, or is lost.
    Remove {
        /// The instance.
        id: String,
    },
    /// Takes an instance out of service, or back into it.
    SetStandby {
        /// The instance.
        id: String,
        /// Whether it rests.
        on_standby: bool,
    },
    /// Deletes the job. Nothing of it is left.
    RemoveJob,
    /// Starts an instance.
    Run {
        /// The instance.
        id: String,
        node: String,
    },
    /// Asks an instance to end.
    Stop {
        /// The instance.
        id: String,
    },
}

/// What should change so that the job's instances match it. `now_ms` counts from the Unix epoch.
#[must_use]
pub fn reconcile(view: &JobView<'_>, now_ms: u64) -> ReconcilePlan {
    let Some(next) = view.job.directories.next.filter(|_| view.job.state == JobState::Run) else {
        return plan_job(view, now_ms);
    };
    let mut serving = view.clone();
    serving.instances.retain(|observed| !observed.is_rebuilding(view.job));
    let plan = plan_job(&serving, now_ms);
    // What serves comes first. Ids end with the serial, so that only one of the two can make an instance.
    if !plan.actions.is_empty() {
        return plan;
    }
    let rebuild = rebuild_job(view.job, next);
    let mut rebuild_view = JobView { job: &rebuild, ..view.clone() };
    rebuild_view.instances.retain(|observed| observed.is_rebuilding(view.job));
    let ReconcilePlan { actions, wake_at_ms, needs_capacity } = plan_job(&rebuild_view, now_ms);
    ReconcilePlan {
        actions,
        wake_at_ms: plan.wake_at_ms.into_iter().chain(wake_at_ms).min(),
        needs_capacity: plan.needs_capacity || needs_capacity,
    }
}

/// The job of the instance that fills a directory.
fn rebuild_job(job: &Job, directory: u32) -> Job {
    let mut rebuild = job.clone();
    rebuild.directories = DataDirectories { current: directory, ..DataDirectories::default() };
    rebuild.spec.instances = 1;
    rebuild
}

fn plan_job(view: &JobView<'_>, now_ms: u64) -> ReconcilePlan {
    let mut planner = Planner { view, now_ms, plan: ReconcilePlan::default(), starts: Vec::new() };
    match view.job.state {
        JobState::Run => planner.plan_running(),
        JobState::Remove | JobState::Stop => planner.plan_shutdown(),
    }
    planner.plan
}

struct Planner<'a> {
    view: &'a JobView<'a>,
    now_ms: u64,
    plan: ReconcilePlan,
    /// What may run as soon as there is a node for it.
    starts: Vec<PendingStart<'a>>,
}

enum PendingStart<'a> {
    Held(&'a Instance),
    New(Box<Instance>),
}

impl<'a> Planner<'a> {
    fn plan_running(&mut self) {
        let desired = self.view.job.spec.instances;
        let is_wanted = |observed: &&ObservedInstance<'a>| observed.instance.slot < desired;
        let view = self.view;
        for surplus in view.instances.iter().filter(|observed| !is_wanted(observed)) {
            self.stop_or_remove(*surplus);
        }
        let is_live =
            |observed: &&ObservedInstance<'a>| run_state(view, **observed) == RunState::Live;
        if view.must_release_data && view.instances.iter().any(|observed| is_live(&observed)) {
            view.instances.iter().filter(is_live).for_each(|owner| self.stop_or_remove(*owner));
            return;
        }
        let mut slots: Vec<_> =
            (0..desired).map(|number| SlotInstances::new(view, number)).collect();
        // Several would take up much room, and a version that fails in one slot stops at the next one anyway.
        let is_last = slots.iter().filter(|slot| slot.old.is_some()).count() == 1;
        slots.iter_mut().for_each(|slot| slot.is_last = is_last);
        // A slot that does not serve, or is half replaced, comes first: only when there is none
        // may the next one of an earlier version be given up.
        let all_stable =
            slots.iter().all(|slot| slot.is_stable() && self.stable_at_ms(slot).is_none());
        // Of those the first that has stopped answering, which costs the least.
        let outdated = slots.iter_mut().filter(|slot| slot.is_outdated());
        let is_ready = |slot: &&mut SlotInstances<'_>| slot.old.is_some_and(|old| old.is_ready());
        if all_stable && let Some(next) = outdated.min_by_key(is_ready) {
            next.should_replace = true;
        }
        for slot in &slots {
            self.plan_slot(slot);
        }
        self.place_pending();
    }

    /// Ends what does not belong in the slot, and sees to it that what belongs there comes.
    fn plan_slot(&mut self, slot: &SlotInstances<'a>) {
        for surplus in &slot.surplus {
            self.stop_or_remove(*surplus);
        }
        if let Some(done) = slot.done {
            for other in slot.current.iter().chain(&slot.old) {
                self.stop_or_remove(*other);
            }
            let others = slot.dead.iter().filter(|dead| dead.instance.id != done.instance.id);
            others.for_each(|dead| self.remove(dead.instance));
            return;
        }
        match slot.current {
            Some(current) => self.advance(slot, current),
            None => self.create(slot),
        }
        self.update_standby(slot);
        slot.dead.iter().for_each(|dead| self.remove(dead.instance));
    }

    /// Makes the slot's next instance unless something else must go first.
    fn create(&mut self, slot: &SlotInstances<'a>) {
        let may_create = match (slot.old, self.stops_first(slot)) {
            (Some(_), _) => (slot.should_replace || slot.is_rolling()) && slot.stopping() < 1,
            (None, true) => slot.stopping() == 0,
            (None, false) => slot.stopping() < 2,
        };
        if !may_create {
            return;
        }
        let JobView { job, serial, .. } = self.view;
        let last = slot.last_dead(self.view);
        let restart = match last {
            Some(last) if last.is_current(job) => {
                next_restart_state(&job.spec.restart, last, self.now_ms)
            }
            // Another version, or a restart that a user asked for: a clean slate.
            Some(last) => RestartState {
                previous: last.status.and_then(|status| status.exit.clone()),
                ..RestartState::default()
            },
            None => RestartState::default(),
        };
        let mut instance = Instance {
            id: format!("{}-{}-{serial}", job.spec.name, slot.number),
            app: job.app.clone(),
            service: job.spec.name.clone(),
            slot: slot.number,
            version: job.version.clone(),
            restart_nonce: job.restart_nonce,
            directory: job.directories.current,
            node: None,
            desired: Desired::Hold,
            on_standby: false,
            wait_reasons: Vec::new(),
            failures: restart.failures,
            restarts: last.map_or(0, |last| next_restart_count(last, job)),
            not_before_ms: restart.not_before_ms,
            created_ms: self.now_ms,
            previous_exit: restart.previous,
        };
        instance.wait_reasons = self.check_blockers(slot, &instance);
        if instance.wait_reasons.is_empty() {
            self.starts.push(PendingStart::New(Box::new(instance)));
        } else {
            self.plan.actions.push(ReconcileAction::Create(instance));
        }
    }

    /// Lets a held instance go once nothing keeps it, else writes down what does; and ends the one
    /// that it has replaced.
    fn advance(&mut self, slot: &SlotInstances<'a>, current: ObservedInstance<'a>) {
        let held = current.instance;
        if held.desired == Desired::Hold {
            let wait_reasons = self.check_blockers(slot, held);
            if wait_reasons.is_empty() {
                self.starts.push(PendingStart::Held(held));
            } else {
                self.hold(held, wait_reasons);
            }
        } else if let Some(stable_at_ms) = self.stable_at_ms(slot) {
            self.wake_at(stable_at_ms);
        } else if let Some(serving) = slot.old
            && (current.is_ready() || self.stops_first(slot))
        {
            self.stop_or_remove(serving);
        }
    }

    /// Whether the slot's instance has to end before the next one starts. Not if they own different directories,
    /// as after a rebuild.
    fn stops_first(&self, slot: &SlotInstances<'_>) -> bool {
        let JobView { job, .. } = self.view;
        let has_other_directory =
            |old: ObservedInstance<'_>| old.instance.directory != job.directories.current;
        job.spec.stops_first() && !slot.old.is_some_and(has_other_directory)
    }

    /// Has the one that served before rest while the new one has yet to last, and else serve. After a failure both
    /// serve: nobody has to wait for a version that fails again and again.
    fn update_standby(&mut self, slot: &SlotInstances<'_>) {
        if let Some(current) = slot.current.filter(|current| current.instance.on_standby) {
            // The change was taken back, so the one that rests is the one that is wanted.
            self.plan.actions.push(ReconcileAction::SetStandby {
                id: current.instance.id.clone(),
                on_standby: false,
            });
        }
        let Some(ObservedInstance { instance: old, .. }) = slot.old else { return };
        let is_first_attempt = slot.current.is_some_and(|current| current.instance.failures == 0);
        let on_standby = is_first_attempt && self.stable_at_ms(slot).is_some();
        let id = old.id.clone();
        if old.on_standby != on_standby
            && !self.plan.actions.contains(&ReconcileAction::Stop { id: id.clone() })
        {
            self.plan.actions.push(ReconcileAction::SetStandby { id, on_standby });
        }
    }

    /// Until when the slot's new instance, though it is ready, has yet to last before the one that served may end:
    /// many programs take connections before they notice that they can't start.
    fn stable_at_ms(&self, slot: &SlotInstances<'_>) -> Option<u64> {
        let job = self.view.job;
        let old = slot.old.filter(|_| !self.stops_first(slot))?.instance;
        // Two directories never take turns.
        let allows_standby =
            !job.spec.stops_first() && old.restart_nonce >= job.manual_restart_nonce;
        let must_stabilize = |current: &ObservedInstance<'_>| {
            current.instance.failures > 0 || slot.is_last && allows_standby
        };
        let current =
            slot.current.filter(|current| current.is_ready() && must_stabilize(current))?;
        let ready_ms = current.status?.ready_ms?;
        let stable_at_ms = ready_ms.saturating_add(MIN_READY_MS);
        (ready_ms..stable_at_ms).contains(&self.now_ms).then_some(stable_at_ms)
    }

    fn wake_at(&mut self, at_ms: u64) {
        self.plan.wake_at_ms = Some(self.plan.wake_at_ms.unwrap_or(u64::MAX).min(at_ms));
    }

    /// What keeps the slot's next instance from starting, nodes aside. If that is only the one
    /// before it, that one is ended.
    fn check_blockers(&mut self, slot: &SlotInstances<'a>, instance: &Instance) -> Vec<String> {
        let has_run = slot.current_attempted || instance.restarts > 0;
        let mut wait_reasons = self.own_blockers(instance, has_run);
        let is_occupied = slot.old.is_some() || slot.stopping() > 0;
        if !wait_reasons.is_empty() || !is_occupied || !self.stops_first(slot) {
            return wait_reasons;
        }
        if self.view.job.spec.kind == Kind::Task && slot.old.is_some() {
            // Half a migration is worse than a late one.
            let restart = format!("`synod restart {}` ends it", self.view.job.spec.name);
            wait_reasons.push(format!("the run before the change has not ended; {restart}"));
            return wait_reasons;
        }
        slot.old.into_iter().for_each(|old| self.stop_or_remove(old));
        wait_reasons.push("the instance before it has not ended".to_owned());
        wait_reasons
    }

    /// What keeps the instance from starting, whatever else is in its slot.
    fn own_blockers(&mut self, instance: &Instance, has_run: bool) -> Vec<String> {
        let JobView { job, needs, .. } = self.view;
        let mut wait_reasons = Vec::new();
        if instance.not_before_ms == NEVER_MS {
            wait_reasons
                .push(format!("{}; `synod up` tries again", given_up_message(instance.failures)));
        } else if is_backing_off(&job.spec.restart, instance.not_before_ms, self.now_ms) {
            self.wake_at(instance.not_before_ms);
            // A good exit of a service is no failure, and waits the least.
            let succeeded = instance.previous_exit.as_ref().is_some_and(|exit| !exit.failure);
            let failures = if succeeded { 1 } else { instance.failures };
            let wait = format_delay(backoff(&job.spec.restart, failures));
            wait_reasons.push(match &instance.previous_exit {
                Some(exit) => format!("restarts after {wait}: {}", exit.cause),
                None => format!("restarts after {wait}"),
            });
        }
        // A restart must not depend on an update elsewhere, which may never end.
        let requirement =
            if has_run { VersionRequirement::Any } else { VersionRequirement::Current };
        let unmet = |need| unmet_reason(need, needs.get(&need.service), requirement);
        // A service that has crashed ran after its tasks had been done once, and a later run of one may never
        // succeed. With `data`, that run may have left the directory half prepared.
        let skips_failed_tasks =
            job.spec.kind == Kind::Service && instance.restarts > 0 && job.spec.data.is_none();
        let has_failed =
            |need: &JobSummary| need.kind == Kind::Task && need.state == ServiceState::Failed;
        let applies = |need: &&Need| {
            !(skips_failed_tasks && needs.get(&need.service).is_some_and(has_failed))
        };
        wait_reasons.extend(job.spec.needs.iter().filter(applies).filter_map(unmet));
        wait_reasons.extend(self.view.port_holders.iter().map(ToString::to_string));
        wait_reasons
    }

    /// Places all that may run, as one batch.
    fn place_pending(&mut self) {
        let job = self.view.job;
        let request = PlacementRequest {
            app: job.app.clone(),
            service: job.spec.name.clone(),
            node: job.environment.as_ref().map(|environment| environment.node.clone()),
        };
        let batch = vec![request; self.starts.len()];
        let placed = place(&batch, self.view.nodes);
        for (start, node) in std::mem::take(&mut self.starts).into_iter().zip(placed) {
            self.plan.needs_capacity |= node.is_err();
            match (start, node) {
                (PendingStart::Held(held), Ok(node)) => {
                    self.plan.actions.push(ReconcileAction::Run { id: held.id.clone(), node });
                }
                (PendingStart::Held(held), Err(reasons)) => {
                    self.hold(held, vec![reasons.to_string()])
                }
                (PendingStart::New(mut new), Ok(node)) => {
                    new.desired = Desired::Run;
                    new.node = Some(node);
                    self.plan.actions.push(ReconcileAction::Create(*new));
                }
                (PendingStart::New(mut new), Err(reasons)) => {
                    new.wait_reasons = vec![reasons.to_string()];
                    self.plan.actions.push(ReconcileAction::Create(*new));
                }
            }
        }
    }

    /// Stops all, dependents first, and in the end removes a job that should vanish.
    fn plan_shutdown(&mut self) {
        let is_needed = !self.view.dependents.is_empty();
        let mut any_remaining = is_needed;
        for observed in &self.view.instances {
            let is_live =
                matches!(run_state(self.view, *observed), RunState::Live | RunState::Stopping);
            any_remaining |= is_live;
            if !(is_live && is_needed) {
                self.stop_or_remove(*observed);
            }
        }
        if !any_remaining && self.view.job.state == JobState::Remove {
            self.plan.actions.push(ReconcileAction::RemoveJob);
        }
    }

    /// One step nearer to the instance's end: stops what runs, removes what does not.
    fn stop_or_remove(&mut self, observed: ObservedInstance<'_>) {
        match run_state(self.view, observed) {
            RunState::Dead | RunState::Held => self.remove(observed.instance),
            RunState::Live => {
                self.plan.actions.push(ReconcileAction::Stop { id: observed.instance.id.clone() });
            }
            RunState::Stopping => {}
        }
    }

    fn hold(&mut self, held: &Instance, wait_reasons: Vec<String>) {
        if held.wait_reasons != wait_reasons {
            self.plan.actions.push(ReconcileAction::Hold { id: held.id.clone(), wait_reasons });
        }
    }

    fn remove(&mut self, instance: &Instance) {
        self.plan.actions.push(ReconcileAction::Remove { id: instance.id.clone() });
    }
}

/// How many instances of the job's version will have ended by themselves in the slot of this one, which is the
/// last, once it is replaced.
fn next_restart_count(last: ObservedInstance<'_>, job: &Job) -> u32 {
    if !last.is_current(job) {
        return 0;
    }
    let exited_on_its_own = last.is_exited() && last.instance.desired != Desired::Stop;
    last.instance.restarts.saturating_add(u32::from(exited_on_its_own))
}
