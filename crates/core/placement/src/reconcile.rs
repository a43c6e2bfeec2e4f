//! Plans the changes that make a job's instances match the job.
//!
//! The unit is the *slot*. A job with three instances has slots 0, 1 and 2, and each holds one
//! instance of the current version. Two instances share a slot only while one replaces the other.
//! Slots are planned independently, except in a rolling update: by default, outdated slots are
//! replaced one at a time, and only while all others are serving. A rollout's new version and the
//! instance that rebuilds a directory are planned as separate jobs, which share the first slots.
//!
//! If the old instance must stop first, it serves until nothing else blocks the new one. Otherwise
//! it stays on standby briefly after the new one is ready, and serves again if that fails. An old
//! instance that has served is not stopped for missing a probe, and an update never interrupts a
//! running task. In a cluster, an instance that must leave its node is replaced like an outdated one.

use std::collections::BTreeMap;

use synod_spec::{Kind, Need};

use crate::backoff::{
    NEVER_MS, RestartState, backoff, format_delay, given_up_message, is_backing_off,
    next_restart_state,
};
use crate::observed::group_by_slot;
use crate::{
    ClusterView, DataDirectories, Desired, Instance, Job, JobState, JobSummary, NodeLoad,
    ObservedInstance, PortHolder, Reservation, RolloutTrack, ServiceState, VersionRequirement,
    unmet_reason,
};

use slot::{RunState, SlotInstances, run_state};

mod nodes;
mod runs;
mod slot;

/// The time a new instance must stay ready before its predecessor is stopped.
const MIN_READY_MS: u64 = 3_000;

/// The input of [`reconcile`].
#[derive(Clone, Debug)]
pub struct JobView<'a> {
    pub job: &'a Job,
    /// All instances of the job.
    pub instances: Vec<ObservedInstance<'a>>,
    /// The status of the job's dependencies.
    pub needs: BTreeMap<String, JobSummary>,
    /// Whether a direct or indirect dependency is in a rollout, which may take hours, and the job
    /// is older than that rollout.
    pub awaits_rollout: bool,
    /// Direct and indirect dependents that are also stopping and still have instances.
    pub dependents: Vec<String>,
    /// Whether a task that the job depends on is waiting to use the job's data directory.
    pub must_release_data: bool,
    /// Other services that still hold this job's fixed ports.
    pub port_holders: Vec<PortHolder>,
    /// Ports of this job's outdated instances that are the only thing blocking another service.
    pub ports_to_release: Vec<u16>,
    /// The nodes and their load, including this job's instances. An instance on an unlisted node is
    /// lost.
    pub nodes: &'a [NodeLoad],
    /// Replaces `nodes` in a cluster.
    pub cluster: Option<&'a ClusterView<'a>>,
    /// The id suffix for new instances. Must be greater than any used before.
    pub serial: u64,
}

/// The changes to apply in one transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReconcilePlan {
    /// The changes; no two touch the same instance.
    pub actions: Vec<ReconcileAction>,
    /// The time to reconcile again even if nothing changes, in milliseconds since the Unix epoch.
    pub wake_at_ms: Option<u64>,
    /// Whether the job is waiting for instances of other jobs to leave a node.
    pub needs_capacity: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "large plans consist of `Create`")]
pub enum ReconcileAction {
    /// Creates an instance, which is either held or started at once.
    Create(Instance),
    /// Updates the wait reasons of an instance.
    Hold { id: String, wait_reasons: Vec<String> },
    /// Deletes the record of an instance that ended, was never started, or is lost.
    Remove { id: String },
    /// Takes an instance out of service, or back into it.
    SetStandby { id: String, on_standby: bool },
    /// Deletes the job, which has no instances left.
    RemoveJob,
    /// Starts an instance.
    Run { id: String, node: String },
    /// Stops an instance.
    Stop { id: String },
}

/// Plans the changes that make the job's instances match it. `now_ms` counts from the Unix epoch.
#[must_use]
pub fn reconcile(view: &JobView<'_>, now_ms: u64) -> ReconcilePlan {
    let job = view.job;
    if job.state != JobState::Run {
        return plan_job(view, now_ms);
    }
    let is_run = |observed: &ObservedInstance<'_>| observed.instance.run.is_some();
    let is_canary = |observed: &ObservedInstance<'_>| {
        job.track(observed.instance).is_some_and(|track| track != RolloutTrack::Stable)
    };
    let stable = job.stable_job();
    let mut plan = plan_part(view, stable.as_ref().unwrap_or(job), now_ms, &|observed| {
        !is_run(observed) && !is_canary(observed) && !observed.is_rebuilding(job)
    });
    if let Some(canary) = job.canary_job() {
        // The stable version serves, so no start of a canary is urgent.
        let view = &JobView { awaits_rollout: false, ..view.clone() };
        plan.or_else(|| plan_part(view, &canary, now_ms, &is_canary));
    }
    if let Some(next) = job.directories.next {
        let rebuild = rebuild_job(job, next);
        plan.or_else(|| plan_part(view, &rebuild, now_ms, &|i| i.is_rebuilding(job)));
    }
    plan.or_else(|| Planner::new(view, now_ms).plan_runs());
    plan
}

impl ReconcilePlan {
    /// Adds the plan for other instances of the job, unless this one has actions. All plans share
    /// one serial for ids, so only one of them may create instances.
    fn or_else(&mut self, next: impl FnOnce() -> Self) {
        if self.actions.is_empty() {
            let Self { actions, wake_at_ms, needs_capacity } = next();
            self.actions = actions;
            self.wake_at_ms = self.wake_at_ms.into_iter().chain(wake_at_ms).min();
            self.needs_capacity |= needs_capacity;
        }
    }
}

/// Plans the instances that `belongs` selects as those of `job`.
fn plan_part(
    view: &JobView<'_>,
    job: &Job,
    now_ms: u64,
    belongs: &dyn Fn(&ObservedInstance<'_>) -> bool,
) -> ReconcilePlan {
    let cluster =
        view.cluster.filter(|_| view.job.stable.is_some()).map(|all| all.for_version(job));
    let mut part = JobView { job, cluster: cluster.as_ref().or(view.cluster), ..view.clone() };
    part.instances.retain(belongs);
    plan_job(&part, now_ms)
}

/// Returns the single-instance job that rebuilds `directory`.
fn rebuild_job(job: &Job, directory: u32) -> Job {
    let mut rebuild = job.clone();
    rebuild.directories = DataDirectories { current: directory, ..DataDirectories::default() };
    rebuild.spec.instances = 1;
    rebuild
}

fn plan_job(view: &JobView<'_>, now_ms: u64) -> ReconcilePlan {
    let mut planner = Planner::new(view, now_ms);
    match view.job.state {
        JobState::Run => planner.plan_running(),
        JobState::Remove | JobState::Stop => planner.plan_shutdown(),
    }
    planner.follow_nodes();
    planner.plan
}

struct Planner<'a> {
    view: &'a JobView<'a>,
    now_ms: u64,
    /// Whether the current version has served in a cluster, so new instances are replacements.
    is_established: bool,
    plan: ReconcilePlan,
    /// Instances that can start as soon as they are placed.
    starts: Vec<PendingStart<'a>>,
}

enum PendingStart<'a> {
    Held(&'a Instance),
    New(Box<Instance>),
}

impl<'a> Planner<'a> {
    fn new(view: &'a JobView<'a>, now_ms: u64) -> Self {
        let is_established = view.cluster.is_some()
            && !view.awaits_rollout
            && view.instances.iter().any(|i| i.is_current(view.job) && i.has_served());
        Self { view, now_ms, is_established, plan: ReconcilePlan::default(), starts: Vec::new() }
    }

    fn new_instance(&self, slot: u32) -> Instance {
        let JobView { job, serial, .. } = self.view;
        Instance {
            id: format!("{}-{slot}-{serial}", job.spec.name),
            app: job.app.clone(),
            service: job.spec.name.clone(),
            slot,
            version: job.version.clone(),
            restart_nonce: job.restart_nonce,
            directory: job.directories.current,
            node: None,
            desired: Desired::Hold,
            on_standby: false,
            wait_reasons: Vec::new(),
            failures: 0,
            restarts: 0,
            not_before_ms: 0,
            created_ms: self.now_ms,
            reservation: self.view.cluster.map(|_| Reservation::of(&job.spec)),
            previous_exit: None,
            run: None,
        }
    }

    fn plan_running(&mut self) {
        let view = self.view;
        let desired: Vec<_> = match view.cluster {
            _ if view.job.spec.schedule.is_some() => Vec::new(),
            Some(cluster) => cluster.slots(),
            None => (0..view.job.spec.instances).collect(),
        };
        let is_wanted = |i: &&ObservedInstance<'a>| desired.binary_search(&i.instance.slot).is_ok();
        for surplus in view.instances.iter().filter(|observed| !is_wanted(observed)) {
            self.stop_or_remove(*surplus);
        }
        let is_live =
            |observed: &&ObservedInstance<'a>| run_state(view, **observed) == RunState::Live;
        if view.must_release_data && view.instances.iter().any(|observed| is_live(&observed)) {
            view.instances.iter().filter(is_live).for_each(|owner| self.stop_or_remove(*owner));
            return;
        }
        let mut grouped = group_by_slot(&view.instances);
        let classify =
            |slot| SlotInstances::new(view, slot, grouped.remove(&slot).unwrap_or_default());
        let mut slots: Vec<_> = desired.iter().copied().map(classify).collect();
        // Only the last slot keeps its old instance on standby. More would use too many resources,
        // and a version that fails in an earlier slot halts the update anyway.
        let is_last = slots.iter().filter(|slot| slot.old.is_some()).count() == 1;
        slots.iter_mut().for_each(|slot| slot.is_last_to_update = is_last);
        // Slots that are down or being replaced count against `update.parallel`.
        let busy =
            slots.iter().filter(|slot| !slot.is_stable() || self.stable_at_ms(slot).is_some());
        let parallel = view.job.spec.update_parallel.unwrap_or(1) as usize;
        let free = parallel.saturating_sub(busy.count());
        // Prefer slots whose instances are not ready, which cost the least to replace.
        let mut outdated: Vec<_> = slots.iter_mut().filter(|slot| slot.is_outdated()).collect();
        outdated.sort_by_key(|slot| slot.old.is_some_and(|old| old.is_ready()));
        outdated.into_iter().take(free).for_each(|next| next.should_replace = true);
        for slot in &mut slots {
            // A move that starts first takes no instance away, so it need not wait for its turn.
            slot.should_replace |= self.is_moving(slot) && !self.stops_first(slot);
            self.plan_slot(slot);
        }
        self.place_pending();
    }

    /// Stops or removes the slot's surplus instances, and creates or starts the desired one.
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

    /// Creates the slot's next instance, unless another must stop first.
    fn create(&mut self, slot: &SlotInstances<'a>) {
        let may_create = match (slot.old, self.stops_first(slot)) {
            (Some(_), _) => (slot.should_replace || slot.is_rolling()) && slot.stopping_count() < 1,
            (None, true) => slot.stopping_count() == 0,
            (None, false) => slot.stopping_count() < 2,
        };
        if !may_create {
            return;
        }
        let job = self.view.job;
        let last = slot.last_dead(self.view);
        let restart = match last {
            Some(last) if last.is_current(job) => {
                next_restart_state(&job.spec.restart, last, self.now_ms)
            }
            // A new version or a manual restart resets the backoff.
            Some(last) => RestartState {
                previous_exit: last.status.and_then(|status| status.exit.clone()),
                ..RestartState::default()
            },
            None => RestartState::default(),
        };
        let mut instance = Instance {
            failures: restart.failures,
            restarts: last.map_or(0, |last| next_restart_count(last, job)),
            not_before_ms: restart.not_before_ms,
            previous_exit: restart.previous_exit,
            ..self.new_instance(slot.number)
        };
        instance.wait_reasons = self.check_blockers(slot, &instance);
        if instance.wait_reasons.is_empty() {
            self.starts.push(PendingStart::New(Box::new(instance)));
        } else {
            self.plan.actions.push(ReconcileAction::Create(instance));
        }
    }

    /// Starts a held instance once nothing blocks it, or else updates its wait reasons. Stops its
    /// predecessor once that is no longer needed.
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
            && (self.is_available(current) || self.stops_first(slot))
        {
            self.stop_or_remove(serving);
        }
    }

    /// Returns whether the old instance must stop before the new one starts. It need not if they
    /// own different directories, as after a rebuild.
    fn stops_first(&self, slot: &SlotInstances<'_>) -> bool {
        let JobView { job, .. } = self.view;
        let has_other_directory =
            |old: ObservedInstance<'_>| old.instance.directory != job.directories.current;
        job.spec.stops_first() && !slot.old.is_some_and(has_other_directory)
    }

    /// Keeps the old instance on standby until the new one is stable, and in service otherwise.
    /// After a failure both serve, so that requests do not depend on a version that keeps crashing.
    fn update_standby(&mut self, slot: &SlotInstances<'_>) {
        if let Some(current) = slot.current.filter(|current| current.instance.on_standby) {
            // The update was reverted, so the standby instance is current again.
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

    /// Returns the time until which the new instance must stay ready before the old one stops, if
    /// that is in the future. Many programs accept connections before they find that they cannot
    /// start.
    fn stable_at_ms(&self, slot: &SlotInstances<'_>) -> Option<u64> {
        let job = self.view.job;
        let old = slot.old.filter(|_| !self.stops_first(slot))?.instance;
        // Never switch back and forth between two data directories.
        let allows_standby =
            !job.spec.stops_first() && old.restart_nonce >= job.manual_restart_nonce;
        let must_stabilize = |current: &ObservedInstance<'_>| {
            current.instance.failures > 0 || slot.is_last_to_update && allows_standby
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

    /// Returns the reasons, other than placement, why the slot's next instance cannot start. Stops
    /// its predecessor if that is the only blocker.
    fn check_blockers(&mut self, slot: &SlotInstances<'a>, instance: &Instance) -> Vec<String> {
        let has_run = slot.current_attempted
            || instance.restarts > 0
            || self.is_established
            || self.view.awaits_rollout && self.is_urgent(slot);
        let mut wait_reasons = self.blockers_outside_slot(instance, has_run);
        let blocking_old = slot.old.filter(|_| self.stops_first(slot));
        // A service that has just become a singleton may still have instances in other slots.
        let has_rival = self.view.job.spec.singleton
            && self.view.instances.iter().any(|i| i.instance.slot != slot.number);
        let is_occupied = blocking_old.is_some() || slot.stopping_count() > 0 || has_rival;
        if !wait_reasons.is_empty() || !is_occupied || !self.view.job.spec.stops_first() {
            return wait_reasons;
        }
        if self.view.job.spec.kind == Kind::Task && slot.old.is_some() {
            // Let the old run finish: interrupting a task such as a migration could leave it half
            // applied.
            let restart = format!("`synod restart {}` stops it", self.view.job.spec.name);
            wait_reasons.push(format!("the previous run has not finished; {restart}"));
            return wait_reasons;
        }
        if let Some(reason) = blocking_old.and_then(|_| self.reason_to_keep(slot)) {
            return vec![reason];
        }
        blocking_old.into_iter().for_each(|old| self.stop_or_remove(old));
        wait_reasons.push("the previous instance has not exited".to_owned());
        wait_reasons
    }

    /// Returns whether a start must not wait for the end of a dependency's rollout: it fills an
    /// empty slot, or only moves or restarts the running version.
    fn is_urgent(&self, slot: &SlotInstances<'_>) -> bool {
        let job = self.view.job;
        let Some(old) = slot.old else { return job.spec.kind == Kind::Service };
        let is_restart =
            old.instance.version == job.version && job.restart_nonce == job.manual_restart_nonce;
        is_restart || self.is_moving(slot)
    }

    /// Returns the wait reasons that do not depend on other instances in the slot.
    fn blockers_outside_slot(&mut self, instance: &Instance, has_run: bool) -> Vec<String> {
        let JobView { job, needs, .. } = self.view;
        let mut wait_reasons = Vec::new();
        if instance.not_before_ms == NEVER_MS {
            wait_reasons
                .push(format!("{}; `synod up` tries again", given_up_message(instance.failures)));
        } else if is_backing_off(&job.spec.restart, instance.not_before_ms, self.now_ms) {
            self.wake_at(instance.not_before_ms);
            // A successful exit of a service gets the minimum backoff.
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
        // A crashed service does not wait for a failed task: the task succeeded once, and its later
        // run may never succeed. A service with `data` does wait, because that run may have left
        // the directory half prepared.
        let skips_failed_tasks =
            job.spec.kind == Kind::Service && instance.restarts > 0 && job.spec.data.is_none();
        let has_failed =
            |need: &JobSummary| need.kind == Kind::Task && need.state == ServiceState::Failed;
        let applies = |need: &&Need| {
            !(skips_failed_tasks && needs.get(&need.service).is_some_and(has_failed)
                || has_run && self.tolerates(need))
        };
        wait_reasons.extend(job.spec.needs.iter().filter(applies).filter_map(unmet));
        wait_reasons.extend(self.view.port_holders.iter().map(ToString::to_string));
        wait_reasons
    }

    /// Stops all instances once the dependents have stopped, then removes the job if desired.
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

/// Returns the restart count for the successor of `last`.
fn next_restart_count(last: ObservedInstance<'_>, job: &Job) -> u32 {
    if !last.is_current(job) {
        return 0;
    }
    let exited_on_its_own = last.is_exited() && last.instance.desired != Desired::Stop;
    last.instance.restarts.saturating_add(u32::from(exited_on_its_own))
}
