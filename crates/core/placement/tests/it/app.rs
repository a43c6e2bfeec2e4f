//! A model of an app with one [`JobModel`] per job. Jobs depend on each other, and fixed ports move
//! between them. Each plan is checked against `invariants`.

mod invariants;

use std::collections::{BTreeMap, BTreeSet};

use synod_placement::{Desired, Job, JobState, Phase, PortHolder};
use synod_spec::{Kind, Need, NeedCondition, Port, Protocol};

use crate::model::{JobModel, SimulatedExit, job};

/// The services that a manifest may have. Each may need those before it.
pub(crate) const SERVICES: [(&str, Kind); 4] = [
    ("db", Kind::Service),
    ("migrate", Kind::Task),
    ("api", Kind::Service),
    ("web", Kind::Service),
];

const PORTS: [u16; 2] = [8080, 9090];

/// The input of `synod up`. Services are identified by their index in [`SERVICES`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct ModelManifest {
    pub(crate) services: [Option<ModelService>; 4],
    /// The service that has each fixed port.
    pub(crate) port_owners: [Option<usize>; 2],
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ModelService {
    pub(crate) instances: u32,
    pub(crate) needs: [bool; 3],
    /// Whether its program differs from the one that was applied before.
    pub(crate) is_edited: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct AppModel {
    pub(crate) jobs: BTreeMap<&'static str, JobModel>,
    /// A service whose current version fails on every start.
    pub(crate) broken_service: Option<&'static str>,
    version_count: u64,
    /// The fixed ports that the instances of each version listen on.
    ports_by_version: BTreeMap<String, Vec<u16>>,
    /// The version, restart nonce and slot of every instance ever started.
    has_run: BTreeSet<(String, u64, u32)>,
    /// The services whose needs were met when they were last reconciled.
    unblocked: BTreeSet<&'static str>,
}

impl ModelManifest {
    fn job(&self, index: usize) -> Option<Job> {
        let ((name, kind), entry) = (SERVICES[index], self.services[index]?);
        let mut job = job(kind, entry.instances, None);
        job.spec.name = name.into();
        let owned = PORTS.iter().zip(self.port_owners).filter(|(_, owner)| *owner == Some(index));
        for (number, _) in owned.filter(|_| kind == Kind::Service) {
            let name = number.to_string();
            job.spec.ports.push(Port {
                name,
                number: Some(*number),
                protocol: Protocol::Http,
                publish: Vec::new(),
            });
            job.spec.instances = 1;
        }
        for needed in
            (0..index).filter(|other| entry.needs[*other] && self.services[*other].is_some())
        {
            let (service, kind) = SERVICES[needed];
            let condition =
                if kind == Kind::Task { NeedCondition::Done } else { NeedCondition::Ready };
            job.spec.needs.push(Need { service: service.into(), condition });
        }
        Some(job)
    }
}

impl AppModel {
    pub(crate) fn apply(&mut self, manifest: &ModelManifest) {
        for (index, (name, _)) in SERVICES.into_iter().enumerate() {
            let Some(job) = manifest.job(index) else {
                self.jobs.entry(name).and_modify(|model| model.job.state = JobState::Remove);
                continue;
            };
            let is_new = !self.jobs.contains_key(name);
            let model = self.jobs.entry(name).or_insert_with(|| JobModel::new(job.clone()));
            let has_other_ports = model.job.spec.ports != job.spec.ports;
            // Two instances may share a slot at the moment when the service gets a fixed port.
            model.strict_checks &= !has_other_ports;
            (model.job.spec, model.job.state) = (job.spec, JobState::Run);
            if is_new || has_other_ports || manifest.services[index].is_some_and(|e| e.is_edited) {
                self.edit(name);
            }
        }
    }

    /// Gives the service a new version.
    pub(crate) fn edit(&mut self, name: &str) {
        let job = &mut self.jobs.get_mut(name).expect("service exists").job;
        self.version_count += 1;
        job.version = format!("v{}", self.version_count);
        self.ports_by_version.insert(job.version.clone(), fixed_ports(job));
    }

    pub(crate) fn advance_time(&mut self, ms: u64) {
        self.jobs.values_mut().for_each(|model| model.now_ms += ms);
    }

    /// Reconciles one job, and checks the plan. Returns whether it changed something.
    pub(crate) fn reconcile(&mut self, name: &'static str) -> bool {
        let Some(mut model) = self.jobs.get(name).cloned() else { return false };
        let needs = model.job.spec.needs.iter().filter_map(|need| {
            Some((need.service.clone(), self.jobs.get(need.service.as_str())?.summary()))
        });
        model.needs = needs.collect();
        model.dependents = self.stopping_dependents(name);
        model.port_holders = self.holders(&model.job);
        model.ports_to_release = self.ports_to_release(name);
        let plan = model.step();
        invariants::check_plan(self, &self.jobs[name], &plan);
        invariants::check_summary(&model);
        self.unblocked.remove(name);
        self.unblocked.extend(invariants::needs_met(self, &model.job, false).then_some(name));
        let started = model.instances.values().filter(|instance| instance.desired != Desired::Hold);
        self.has_run.extend(
            started
                .map(|instance| (instance.version.clone(), instance.restart_nonce, instance.slot)),
        );
        if model.job_removed {
            self.jobs.remove(name);
        } else {
            self.jobs.insert(name, model);
        }
        !plan.actions.is_empty()
    }

    fn holders(&self, job: &Job) -> Vec<PortHolder> {
        let all = self.jobs.values().flat_map(|model| {
            model.observed().into_iter().map(|observed| (observed, Some(&model.job)))
        });
        PortHolder::find_all(job, all)
    }

    fn ports_to_release(&self, name: &str) -> Vec<u16> {
        let claims = self.jobs.values().flat_map(|model| {
            let holders = self.holders(&model.job);
            model
                .instances
                .values()
                .flat_map(move |held| PortHolder::ports_to_release(&holders, held, name))
        });
        claims.collect()
    }

    /// Returns the direct and indirect dependents that are stopping and still have instances.
    fn stopping_dependents(&self, name: &str) -> Vec<String> {
        let mut service_and_dependents = vec![name];
        let mut stopping = Vec::new();
        for (other, _) in SERVICES {
            let Some(model) = self.jobs.get(other) else { continue };
            if model
                .job
                .spec
                .needs
                .iter()
                .any(|need| service_and_dependents.contains(&need.service.as_str()))
            {
                service_and_dependents.push(other);
                let stops = model.job.state != JobState::Run && !model.instances.is_empty();
                stopping.extend(stops.then(|| other.to_owned()));
            }
        }
        stopping
    }

    /// Returns whether a process listens on the port.
    fn is_port_taken(&self, number: u16) -> bool {
        self.jobs.values().any(|model| listens(model, number))
    }

    /// Advances an instance by one agent step. An instance whose port is in use does not start.
    pub(crate) fn step_agent(&mut self, name: &str, id: &str, exit: Option<SimulatedExit>) {
        let model = &self.jobs[name];
        let instance = &model.instances[id];
        let is_start = instance.desired == Desired::Run && !model.statuses.contains_key(id);
        let ports =
            if is_start { self.ports_by_version[&instance.version].clone() } else { Vec::new() };
        if ports.iter().any(|number| self.is_port_taken(*number)) {
            return;
        }
        let model = self.jobs.get_mut(name).expect("service exists");
        model.step_agent(id, exit);
        if let Some(status) = model.statuses.get_mut(id) {
            status.ports.extend(ports.into_iter().map(|number| (number.to_string(), number)));
        }
    }

    /// Reconciles each job and advances each instance by one step. Returns whether anything
    /// changed.
    pub(crate) fn round(&mut self) -> bool {
        let mut has_changed = false;
        for (name, kind) in SERVICES {
            has_changed |= self.reconcile(name);
            let Some(before) = self.jobs.get(name).cloned() else { continue };
            for observed in before.observed() {
                let is_broken =
                    self.broken_service == Some(name) && observed.is_current(&before.job);
                let exit = if is_broken { SimulatedExit::Failed } else { SimulatedExit::Success };
                let ends = observed.is_running() && (is_broken || kind == Kind::Task);
                self.step_agent(name, &observed.instance.id, ends.then_some(exit));
            }
            has_changed |= self.jobs[name].statuses != before.statuses;
        }
        has_changed
    }

    /// Runs rounds until `is_done` holds or nothing changes.
    pub(crate) fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        for _ in 0..300 {
            if is_done(self) {
                return;
            }
            if self.round() {
                continue;
            }
            let waits = self.jobs.values().filter_map(|w| Some(w.wake_at_ms? - w.now_ms));
            let Some(wait_ms) = waits.min() else { return };
            self.advance_time(wait_ms);
        }
        panic!("app did not converge: {self:#?}");
    }

    /// Asserts that the app converges to the last manifest.
    pub(crate) fn assert_converges(&mut self) {
        self.run_until(|_| false);
        self.jobs.values().for_each(JobModel::assert_converged);
    }
}

fn fixed_ports(job: &Job) -> Vec<u16> {
    job.spec.ports.iter().filter_map(|port| port.number).collect()
}

fn listens(model: &JobModel, number: u16) -> bool {
    let mut running = model.statuses.values().filter(|status| status.phase != Phase::Exited);
    running.any(|status| status.ports.values().any(|port| *port == number))
}
