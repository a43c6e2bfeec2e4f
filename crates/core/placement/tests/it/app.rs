//! An app of several jobs, each in a [`World`] of its own: they need each other, and fixed ports move
//! between them. Each plan is checked against `promises`.

mod promises;

use std::collections::{BTreeMap, BTreeSet};

use synod_placement::{Desired, Job, JobState, Phase, PortHolder};
use synod_spec::{Kind, Need, NeedCondition, Port, Protocol};

use crate::world::{End, World, job};

/// The services that a manifest may have. Each may need those before it.
pub(crate) const SERVICES: [(&str, Kind); 4] = [
    ("db", Kind::Service),
    ("migrate", Kind::Task),
    ("api", Kind::Service),
    ("web", Kind::Service),
];

const PORTS: [u16; 2] = [8080, 9090];

/// What an `up` asks for. Services go by their index in [`SERVICES`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Manifest {
    pub(crate) services: [Option<Entry>; 4],
    /// The service that has each fixed port.
    pub(crate) owners: [Option<usize>; 2],
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) instances: u32,
    pub(crate) needs: [bool; 3],
    /// Whether its program differs from the one that was applied before.
    pub(crate) is_edited: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct App {
    pub(crate) worlds: BTreeMap<&'static str, World>,
    /// A service whose wanted version fails at each start.
    pub(crate) broken: Option<&'static str>,
    versions: u64,
    /// The fixed ports that the instances of each version listen on.
    listens: BTreeMap<String, Vec<u16>>,
    /// Version, restart nonce and slot of all that was ever told to run.
    has_run: BTreeSet<(String, u64, u32)>,
    /// The services whose needs held when they were last reconciled.
    unhindered: BTreeSet<&'static str>,
}

impl Manifest {
    fn job(&self, index: usize) -> Option<Job> {
        let ((name, kind), entry) = (SERVICES[index], self.services[index]?);
        let mut job = job(kind, entry.instances, None);
        job.spec.name = name.into();
        let owned = PORTS.iter().zip(self.owners).filter(|(_, owner)| *owner == Some(index));
        for (number, _) in owned.filter(|_| kind == Kind::Service) {
            let name = number.to_string();
            job.spec.ports.push(Port { name, number: Some(*number), protocol: Protocol::Http });
            job.spec.instances = 1;
        }
        for needed in (0..index).filter(|at| entry.needs[*at] && self.services[*at].is_some()) {
            let (service, kind) = SERVICES[needed];
            let condition =
                if kind == Kind::Task { NeedCondition::Done } else { NeedCondition::Ready };
            job.spec.needs.push(Need { service: service.into(), condition });
        }
        Some(job)
    }
}

impl App {
    pub(crate) fn apply(&mut self, manifest: &Manifest) {
        for (index, (name, _)) in SERVICES.into_iter().enumerate() {
            let Some(job) = manifest.job(index) else {
                self.worlds.entry(name).and_modify(|world| world.job.state = JobState::Remove);
                continue;
            };
            let is_new = !self.worlds.contains_key(name);
            let world = self.worlds.entry(name).or_insert_with(|| World::new(job.clone()));
            let has_other_ports = world.job.spec.ports != job.spec.ports;
            // Two instances may share a slot at the moment when the service gets a fixed port.
            world.reached &= !has_other_ports;
            (world.job.spec, world.job.state) = (job.spec, JobState::Run);
            if is_new || has_other_ports || manifest.services[index].is_some_and(|e| e.is_edited) {
                self.edit(name);
            }
        }
    }

    /// Gives the service a new version.
    pub(crate) fn edit(&mut self, name: &str) {
        let job = &mut self.worlds.get_mut(name).expect("the app has it").job;
        self.versions += 1;
        job.version = format!("v{}", self.versions);
        self.listens.insert(job.version.clone(), fixed_ports(job));
    }

    pub(crate) fn pass(&mut self, ms: u64) {
        self.worlds.values_mut().for_each(|world| world.now_ms += ms);
    }

    /// Reconciles one job, and checks the plan. Returns whether it changed something.
    pub(crate) fn reconcile(&mut self, name: &'static str) -> bool {
        let Some(mut world) = self.worlds.get(name).cloned() else { return false };
        let needs = world.job.spec.needs.iter().filter_map(|need| {
            Some((need.service.clone(), self.worlds.get(need.service.as_str())?.summary()))
        });
        world.needs = needs.collect();
        world.dependents = self.stopping_dependents(name);
        world.ports_taken = self.holders(&world.job);
        world.ports_claimed = self.claimed(name);
        let plan = world.step();
        promises::check_plan(self, &self.worlds[name], &plan);
        promises::check_summary(&world);
        self.unhindered.remove(name);
        self.unhindered.extend(promises::needs_hold(self, &world.job, false).then_some(name));
        let told = world.instances.values().filter(|instance| instance.desired != Desired::Hold);
        self.has_run.extend(told.map(|one| (one.version.clone(), one.restart_nonce, one.slot)));
        if world.job_gone {
            self.worlds.remove(name);
        } else {
            self.worlds.insert(name, world);
        }
        !plan.actions.is_empty()
    }

    fn holders(&self, job: &Job) -> Vec<PortHolder> {
        let all = self.worlds.values().flat_map(|world| {
            world.observed().into_iter().map(|observed| (observed, Some(&world.job)))
        });
        PortHolder::all(job, all)
    }

    fn claimed(&self, name: &str) -> Vec<u16> {
        let claims = self.worlds.values().flat_map(|world| {
            let holders = self.holders(&world.job);
            world.instances.values().flat_map(move |held| PortHolder::claimed(&holders, held, name))
        });
        claims.collect()
    }

    /// The services that need this one, directly or not, and that are to stop and have instances.
    fn stopping_dependents(&self, name: &str) -> Vec<String> {
        let mut reached = vec![name];
        let mut stopping = Vec::new();
        for (other, _) in SERVICES {
            let Some(world) = self.worlds.get(other) else { continue };
            if world.job.spec.needs.iter().any(|need| reached.contains(&need.service.as_str())) {
                reached.push(other);
                let stops = world.job.state != JobState::Run && !world.instances.is_empty();
                stopping.extend(stops.then(|| other.to_owned()));
            }
        }
        stopping
    }

    /// Whether a process listens on the port.
    fn is_taken(&self, number: u16) -> bool {
        self.worlds.values().any(|world| listens(world, number))
    }

    /// Lets the agent take one step with an instance. It starts none whose port is taken.
    pub(crate) fn agent(&mut self, name: &str, id: &str, end: Option<End>) {
        let world = &self.worlds[name];
        let instance = &world.instances[id];
        let is_start = instance.desired == Desired::Run && !world.statuses.contains_key(id);
        let ports = if is_start { self.listens[&instance.version].clone() } else { Vec::new() };
        if ports.iter().any(|number| self.is_taken(*number)) {
            return;
        }
        let world = self.worlds.get_mut(name).expect("the app has it");
        world.agent(id, end);
        if let Some(status) = world.statuses.get_mut(id) {
            status.ports.extend(ports.into_iter().map(|number| (number.to_string(), number)));
        }
    }

    /// Reconciles each job, and lets the agent take a step with each instance. Returns whether
    /// something changed.
    pub(crate) fn round(&mut self) -> bool {
        let mut has_changed = false;
        for (name, kind) in SERVICES {
            has_changed |= self.reconcile(name);
            let Some(before) = self.worlds.get(name).cloned() else { continue };
            for observed in before.observed() {
                let is_broken = self.broken == Some(name) && observed.is_current(&before.job);
                let end = if is_broken { End::Failed } else { End::Good };
                let ends = observed.is_running() && (is_broken || kind == Kind::Task);
                self.agent(name, &observed.instance.id, ends.then_some(end));
            }
            has_changed |= self.worlds[name].statuses != before.statuses;
        }
        has_changed
    }

    /// Goes on in rounds until `is_over` holds, or until nothing more happens.
    pub(crate) fn run_until(&mut self, is_over: impl Fn(&Self) -> bool) {
        for _ in 0..300 {
            if is_over(self) {
                return;
            }
            if self.round() {
                continue;
            }
            let waits = self.worlds.values().filter_map(|w| Some(w.wake_at_ms? - w.now_ms));
            let Some(wait_ms) = waits.min() else { return };
            self.pass(wait_ms);
        }
        panic!("it does not come to rest: {self:#?}");
    }

    /// Checks that the app becomes what the last manifest asks for.
    pub(crate) fn assert_converges(&mut self) {
        self.run_until(|_| false);
        self.worlds.values().for_each(World::assert_ideal);
    }
}

fn fixed_ports(job: &Job) -> Vec<u16> {
    job.spec.ports.iter().filter_map(|port| port.number).collect()
}

fn listens(world: &World, number: u16) -> bool {
    let mut running = world.statuses.values().filter(|status| status.phase != Phase::Exited);
    running.any(|status| status.ports.values().any(|port| *port == number))
}
