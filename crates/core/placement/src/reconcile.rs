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

use crate::backoff::{Legacy, NEVER_MS, backoff, given_up, is_ahead, legacy, show};
use crate::place::{Request, place};
use crate::{
    Accepted, Desired, Directories, Instance, Job, JobState, JobSummary, NodeLoad, Observed,
    PortHolder, ServiceState, unmet,
};

use slot::{Slot, Standing, standing};

mod slot;

/// How long an instance has to be ready before the one that served before it ends.
const PROVEN_MS: u64 = 3_000;

/// What [`reconcile`] looks at.
#[derive(Clone, Debug)]
pub struct View<'a> {
    pub job: &'a Job,
    /// All its instances.
    pub instances: Vec<Observed<'a>>,
    /// How the services stand that it needs.
    pub needs: BTreeMap<String, JobSummary>,
    /// The services that need it, directly or not, that are to stop too and still have instances.
    pub dependents: Vec<String>,
    /// Whether a task that it needs is to work on its data directory, and waits until that is free.
    pub lends_data: bool,
    /// Who has ports that it is to have.
    pub ports_taken: Vec<PortHolder>,
    /// Ports that its instances of earlier versions have, and for which alone another service waits.
    pub ports_claimed: Vec<u16>,
    /// The nodes with all that is on them, this job's instances included. An instance on a node
    /// that is not listed is lost.
    pub nodes: &'a [NodeLoad],
    /// Ends the ids of instances made now. Must be greater than any used before.
    pub serial: u64,
}

/// What to do, in one transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The changes; no two touch the same instance.
    pub actions: Vec<Action>,
    /// When to look again even if nothing changes, in milliseconds since the Unix epoch.
    pub wake_at_ms: Option<u64>,
    /// Whether an instance waits for room on a node.
    pub wants_room: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Makes an instance, to hold or to run at once.
    Create(Instance),
    /// Writes down why an instance waits.
    Hold {
        /// The instance.
        id: String,
        /// A reason a line.
        waits: Vec<String>,
    },
    /// Deletes the record of an instance that ended, was never started, or is lost.
    Remove {
        /// The instance.
        id: String,
    },
    /// Takes an instance out of service, or back into it.
    Rest {
        /// The instance.
        id: String,
        /// Whether it rests.
        rests: bool,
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
pub fn reconcile(view: &View<'_>, now_ms: u64) -> Plan {
    let Some(next) = view.job.directories.next.filter(|_| view.job.state == JobState::Run) else {
        return decide(view, now_ms);
    };
    let mut serving = view.clone();
    serving.instances.retain(|observed| !observed.is_filling(view.job));
    let plan = decide(&serving, now_ms);
    // What serves comes first. Ids end with the serial, so that only one of the two can make an instance.
    if !plan.actions.is_empty() {
        return plan;
    }
    let filling = filling(view.job, next);
    let mut beside = View { job: &filling, ..view.clone() };
    beside.instances.retain(|observed| observed.is_filling(view.job));
    let Plan { actions, wake_at_ms, wants_room } = decide(&beside, now_ms);
    Plan {
        actions,
        wake_at_ms: plan.wake_at_ms.into_iter().chain(wake_at_ms).min(),
        wants_room: plan.wants_room || wants_room,
    }
}

/// The job of the instance that fills a directory.
fn filling(job: &Job, directory: u32) -> Job {
    let mut filling = job.clone();
    filling.directories = Directories { current: directory, ..Directories::default() };
    filling.spec.instances = 1;
    filling
}

fn decide(view: &View<'_>, now_ms: u64) -> Plan {
    let mut planner = Planner { view, now_ms, plan: Plan::default(), starts: Vec::new() };
    match view.job.state {
        JobState::Run => planner.run(),
        JobState::Remove | JobState::Stop => planner.retire(),
    }
    planner.plan
}

struct Planner<'a> {
    view: &'a View<'a>,
    now_ms: u64,
    plan: Plan,
    /// What may run as soon as there is a node for it.
    starts: Vec<Start<'a>>,
}

enum Start<'a> {
    Held(&'a Instance),
    New(Box<Instance>),
}

impl<'a> Planner<'a> {
    fn run(&mut self) {
        let wanted = self.view.job.spec.instances;
        let is_wanted = |observed: &&Observed<'a>| observed.instance.slot < wanted;
        let view = self.view;
        for surplus in view.instances.iter().filter(|observed| !is_wanted(observed)) {
            self.end(*surplus);
        }
        let runs = |observed: &&Observed<'a>| standing(view, **observed) == Standing::Live;
        if view.lends_data && view.instances.iter().any(|observed| runs(&observed)) {
            view.instances.iter().filter(runs).for_each(|owner| self.end(*owner));
            return;
        }
        let mut slots: Vec<_> = (0..wanted).map(|number| Slot::new(view, number)).collect();
        // Several would take up much room, and a version that fails in one slot stops at the next one anyway.
        let is_last = slots.iter().filter(|slot| slot.earlier.is_some()).count() == 1;
        slots.iter_mut().for_each(|slot| slot.is_last = is_last);
        // A slot that does not serve, or is half replaced, comes first: only when there is none
        // may the next one of an earlier version be given up.
        let calm = slots.iter().all(|slot| slot.is_calm() && self.proven_ms(slot).is_none());
        // Of those the first that has stopped answering, which costs the least.
        let outdated = slots.iter_mut().filter(|slot| slot.is_outdated());
        let answers = |slot: &&mut Slot<'_>| slot.earlier.is_some_and(|earlier| earlier.is_ready());
        if calm && let Some(next) = outdated.min_by_key(answers) {
            next.roll = true;
        }
        for slot in &slots {
            self.fill(slot);
        }
        self.start();
    }

    /// Ends what does not belong in the slot, and sees to it that what belongs there comes.
    fn fill(&mut self, slot: &Slot<'a>) {
        for surplus in &slot.surplus {
            self.end(*surplus);
        }
        if let Some(done) = slot.done {
            for other in slot.fresh.iter().chain(&slot.earlier) {
                self.end(*other);
            }
            let others = slot.dead.iter().filter(|dead| dead.instance.id != done.instance.id);
            others.for_each(|dead| self.remove(dead.instance));
            return;
        }
        match slot.fresh {
            Some(fresh) => self.release(slot, fresh),
            None => self.create(slot),
        }
        self.rest(slot);
        slot.dead.iter().for_each(|dead| self.remove(dead.instance));
    }

    /// Makes the slot's next instance unless something else must go first.
    fn create(&mut self, slot: &Slot<'a>) {
        let may = match (slot.earlier, self.stops_first(slot)) {
            (Some(_), _) => (slot.roll || slot.is_rolling()) && slot.stopping() < 1,
            (None, true) => slot.stopping() == 0,
            (None, false) => slot.stopping() < 2,
        };
        if !may {
            return;
        }
        let View { job, serial, .. } = self.view;
        let last = slot.last(self.view);
        let legacy = match last {
            Some(last) if last.is_current(job) => legacy(&job.spec.restart, last, self.now_ms),
            // Another version, or a restart that a user asked for: a clean slate.
            Some(last) => Legacy {
                previous: last.status.and_then(|status| status.exit.clone()),
                ..Legacy::default()
            },
            None => Legacy::default(),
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
            rests: false,
            waits: Vec::new(),
            failures: legacy.failures,
            restarts: last.map_or(0, |last| restarts(last, job)),
            not_before_ms: legacy.not_before_ms,
            created_ms: self.now_ms,
            previous: legacy.previous,
        };
        instance.waits = self.waits(slot, &instance);
        if instance.waits.is_empty() {
            self.starts.push(Start::New(Box::new(instance)));
        } else {
            self.plan.actions.push(Action::Create(instance));
        }
    }

    /// Lets a held instance go once nothing keeps it, else writes down what does; and ends the one
    /// that it has replaced.
    fn release(&mut self, slot: &Slot<'a>, fresh: Observed<'a>) {
        let held = fresh.instance;
        if held.desired == Desired::Hold {
            let waits = self.waits(slot, held);
            if waits.is_empty() {
                self.starts.push(Start::Held(held));
            } else {
                self.hold(held, waits);
            }
        } else if let Some(proven_ms) = self.proven_ms(slot) {
            self.wake_at(proven_ms);
        } else if let Some(serving) = slot.earlier
            && (fresh.is_ready() || self.stops_first(slot))
        {
            self.end(serving);
        }
    }

    /// Whether the slot's instance has to end before the next one starts. Not if they own different directories,
    /// as after a rebuild.
    fn stops_first(&self, slot: &Slot<'_>) -> bool {
        let View { job, .. } = self.view;
        let is_apart =
            |earlier: Observed<'_>| earlier.instance.directory != job.directories.current;
        job.spec.stops_first() && !slot.earlier.is_some_and(is_apart)
    }

    /// Has the one that served before rest while the new one has yet to last, and else serve. After a failure both
    /// serve: nobody has to wait for a version that fails again and again.
    fn rest(&mut self, slot: &Slot<'_>) {
        if let Some(fresh) = slot.fresh.filter(|fresh| fresh.instance.rests) {
            // The change was taken back, so the one that rests is the one that is wanted.
            self.plan.actions.push(Action::Rest { id: fresh.instance.id.clone(), rests: false });
        }
        let Some(Observed { instance: earlier, .. }) = slot.earlier else { return };
        let is_first = slot.fresh.is_some_and(|fresh| fresh.instance.failures == 0);
        let rests = is_first && self.proven_ms(slot).is_some();
        let id = earlier.id.clone();
        if earlier.rests != rests && !self.plan.actions.contains(&Action::Stop { id: id.clone() }) {
            self.plan.actions.push(Action::Rest { id, rests });
        }
    }

    /// Until when the slot's new instance, though it is ready, has yet to last before the one that served may end:
    /// many programs take connections before they notice that they can't start.
    fn proven_ms(&self, slot: &Slot<'_>) -> Option<u64> {
        let job = self.view.job;
        let earlier = slot.earlier.filter(|_| !self.stops_first(slot))?.instance;
        // Two directories never take turns.
        let may_rest = !job.spec.stops_first() && earlier.restart_nonce >= job.asked_nonce;
        let has_to_last =
            |fresh: &Observed<'_>| fresh.instance.failures > 0 || slot.is_last && may_rest;
        let fresh = slot.fresh.filter(|fresh| fresh.is_ready() && has_to_last(fresh))?;
        let ready_ms = fresh.status?.ready_ms?;
        let proven_ms = ready_ms.saturating_add(PROVEN_MS);
        (ready_ms..proven_ms).contains(&self.now_ms).then_some(proven_ms)
    }

    fn wake_at(&mut self, at_ms: u64) {
        self.plan.wake_at_ms = Some(self.plan.wake_at_ms.unwrap_or(u64::MAX).min(at_ms));
    }

    /// What keeps the slot's next instance from starting, nodes aside. If that is only the one
    /// before it, that one is ended.
    fn waits(&mut self, slot: &Slot<'a>, instance: &Instance) -> Vec<String> {
        let has_run = slot.tried || instance.restarts > 0;
        let mut waits = self.own_waits(instance, has_run);
        let is_taken = slot.earlier.is_some() || slot.stopping() > 0;
        if !waits.is_empty() || !is_taken || !self.stops_first(slot) {
            return waits;
        }
        if self.view.job.spec.kind == Kind::Task && slot.earlier.is_some() {
            // Half a migration is worse than a late one.
            let restart = format!("`synod restart {}` ends it", self.view.job.spec.name);
            waits.push(format!("the run before the change has not ended; {restart}"));
            return waits;
        }
        slot.earlier.into_iter().for_each(|earlier| self.end(earlier));
        waits.push("the instance before it has not ended".to_owned());
        waits
    }

    /// What keeps the instance from starting, whatever else is in its slot.
    fn own_waits(&mut self, instance: &Instance, has_run: bool) -> Vec<String> {
        let View { job, needs, .. } = self.view;
        let mut waits = Vec::new();
        if instance.not_before_ms == NEVER_MS {
            waits.push(format!("{}; `synod up` tries again", given_up(instance.failures)));
        } else if is_ahead(&job.spec.restart, instance.not_before_ms, self.now_ms) {
            self.wake_at(instance.not_before_ms);
            // A good exit of a service is no failure, and waits the least.
            let ended_well = instance.previous.as_ref().is_some_and(|exit| !exit.failure);
            let failures = if ended_well { 1 } else { instance.failures };
            let wait = show(backoff(&job.spec.restart, failures));
            waits.push(match &instance.previous {
                Some(exit) => format!("restarts after {wait}: {}", exit.cause),
                None => format!("restarts after {wait}"),
            });
        }
        // A restart must not depend on an update elsewhere, which may never end.
        let accepted = if has_run { Accepted::Any } else { Accepted::Wanted };
        let unmet = |need| unmet(need, needs.get(&need.service), accepted);
        // A service that has crashed ran after its tasks had been done once, and a later run of one may never
        // succeed. With `data`, that run may have left the directory half prepared.
        let is_back =
            job.spec.kind == Kind::Service && instance.restarts > 0 && job.spec.data.is_none();
        let has_failed =
            |need: &JobSummary| need.kind == Kind::Task && need.state == ServiceState::Failed;
        let counts = |need: &&Need| !(is_back && needs.get(&need.service).is_some_and(has_failed));
        waits.extend(job.spec.needs.iter().filter(counts).filter_map(unmet));
        waits.extend(self.view.ports_taken.iter().map(ToString::to_string));
        waits
    }

    /// Places all that may run, as one batch.
    fn start(&mut self) {
        let job = self.view.job;
        let request = Request {
            app: job.app.clone(),
            service: job.spec.name.clone(),
            node: job.surroundings.as_ref().map(|surroundings| surroundings.node.clone()),
        };
        let batch = vec![request; self.starts.len()];
        let placed = place(&batch, self.view.nodes);
        for (start, node) in std::mem::take(&mut self.starts).into_iter().zip(placed) {
            self.plan.wants_room |= node.is_err();
            match (start, node) {
                (Start::Held(held), Ok(node)) => {
                    self.plan.actions.push(Action::Run { id: held.id.clone(), node });
                }
                (Start::Held(held), Err(reasons)) => self.hold(held, vec![reasons.to_string()]),
                (Start::New(mut new), Ok(node)) => {
                    new.desired = Desired::Run;
                    new.node = Some(node);
                    self.plan.actions.push(Action::Create(*new));
                }
                (Start::New(mut new), Err(reasons)) => {
                    new.waits = vec![reasons.to_string()];
                    self.plan.actions.push(Action::Create(*new));
                }
            }
        }
    }

    /// Stops all, dependents first, and in the end removes a job that should vanish.
    fn retire(&mut self) {
        let is_needed = !self.view.dependents.is_empty();
        let mut left = is_needed;
        for observed in &self.view.instances {
            let runs =
                matches!(standing(self.view, *observed), Standing::Live | Standing::Stopping);
            left |= runs;
            if !(runs && is_needed) {
                self.end(*observed);
            }
        }
        if !left && self.view.job.state == JobState::Remove {
            self.plan.actions.push(Action::RemoveJob);
        }
    }

    /// One step nearer to the instance's end: stops what runs, removes what does not.
    fn end(&mut self, observed: Observed<'_>) {
        match standing(self.view, observed) {
            Standing::Dead | Standing::Held => self.remove(observed.instance),
            Standing::Live => {
                self.plan.actions.push(Action::Stop { id: observed.instance.id.clone() });
            }
            Standing::Stopping => {}
        }
    }

    fn hold(&mut self, held: &Instance, waits: Vec<String>) {
        if held.waits != waits {
            self.plan.actions.push(Action::Hold { id: held.id.clone(), waits });
        }
    }

    fn remove(&mut self, instance: &Instance) {
        self.plan.actions.push(Action::Remove { id: instance.id.clone() });
    }
}

/// How many instances of the job's version will have ended by themselves in the slot of this one, which is the
/// last, once it is replaced.
fn restarts(last: Observed<'_>, job: &Job) -> u32 {
    if !last.is_current(job) {
        return 0;
    }
    let by_itself = last.is_exited() && last.instance.desired != Desired::Stop;
    last.instance.restarts.saturating_add(u32::from(by_itself))
}
