//! The loop, and its work while it holds the epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::StreamExt;
use synod_config::ConfigStore;
use synod_controller::{Epoch, LoopCandidate, RoundError};
use synod_jobs::{AppState, ControlLoopOptions, MirroredApp, keys};
use synod_k8s::{Installation, ServicePart};
use synod_kube::{KubeClient, WatchEvent};
use synod_placement::{JobState, Phase};
use synod_secrets::SecretStore;
use synod_store::{BoxFuture, Error as StoreError, Op, Revision, Store};
use tokio::time::MissedTickBehavior;

use crate::apply::CheckError;
use crate::cache::{self, CacheEvent, ObjectCache};
use crate::desired::{fetch_values, render_job, render_shared, to_objects};
use crate::meta::{Owner, one_line};
use crate::metrics::LoopMetrics;
use crate::mirror::PodMirror;
use crate::object::{DesiredObject, WorkloadCondition};
use crate::order::AppView;
use crate::part::{PartView, part_job, wanted_parts};
use crate::plan::{Action, Goal, Planner};
use crate::records::{StoreRecords, instance_ops};
use crate::writer::KubeWriter;

/// The interval of retries, and of the checks that depend on time.
const TICK: Duration = Duration::from_secs(1);
const EVENTS_PER_ROUND: usize = 256;

/// Takes the place of [`synod_jobs::ControlLoop`] and the agents on Kubernetes.
pub struct WorkloadLoop {
    pub store: Arc<dyn Store>,
    pub configs: ConfigStore,
    pub secrets: SecretStore,
    pub kube: KubeClient,
    pub installation: Installation,
    pub options: ControlLoopOptions,
    pub metrics: Arc<LoopMetrics>,
}

impl WorkloadLoop {
    /// Runs until `cancel` completes, then releases the epoch. Waits while another loop holds it.
    ///
    /// # Errors
    /// Fails if the store has stopped.
    #[must_use]
    pub fn run(self, cancel: BoxFuture<'static, ()>) -> BoxFuture<'static, Result<(), StoreError>> {
        Box::pin(async move {
            let candidate = LoopCandidate {
                store: self.store.clone(),
                name: "jobs",
                holder: self.options.holder.clone(),
                lease_ttl: self.options.lease_ttl,
            };
            let context = &self;
            let round = |epoch| async move {
                let Err(error) = Reconciler::new(context, epoch).run().await;
                error
            };
            candidate.run(cancel, round).await
        })
    }
}

struct Rendered {
    /// The newer revision of the app's record and the job.
    revision: Revision,
    objects: Result<Vec<Arc<DesiredObject>>, String>,
}

struct Reconciler<'a> {
    context: &'a WorkloadLoop,
    records: StoreRecords,
    cache: ObjectCache,
    writer: KubeWriter<'a>,
    rendered: BTreeMap<Owner, Rendered>,
}

impl<'a> Reconciler<'a> {
    fn new(context: &'a WorkloadLoop, epoch: Epoch) -> Self {
        Self {
            context,
            records: StoreRecords::new(context.store.clone(), epoch),
            cache: ObjectCache::new(context.installation.mesh),
            writer: KubeWriter::new(&context.kube, &context.metrics),
            rendered: BTreeMap::new(),
        }
    }

    async fn run(&mut self) -> Result<Infallible, RoundError> {
        let mut events =
            cache::watch(&self.context.kube, self.cache.mesh_kinds).ready_chunks(EVENTS_PER_ROUND);
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let has_work = self.cache.is_complete() && !self.records.dirty.is_empty();
            tokio::select! {
                result = self.records.advance() => result?,
                Some(events) = events.next() => self.on_events(events),
                Some(owner) = self.writer.next() => drop(self.records.dirty.insert(owner.app)),
                _ = ticks.tick() => self.on_tick(),
                () = tokio::task::yield_now(), if has_work => {}
            }
            // Before the first lists, every Pod would seem to be gone.
            if self.cache.is_complete() {
                for app in std::mem::take(&mut self.records.dirty) {
                    self.reconcile(&app).await?;
                }
            }
        }
    }

    fn on_events(&mut self, events: Vec<CacheEvent>) {
        for event in events {
            let meta = match &event.1 {
                WatchEvent::Changed(item) | WatchEvent::Deleted(item) => item.meta(),
                _ => None,
            };
            match meta {
                Some(meta) => drop(self.records.dirty.insert(meta.owner.app.clone())),
                None => self.records.dirty.extend(self.records.jobs.apps.keys().cloned()),
            }
            self.writer.on_event(&event);
            self.cache.apply(event);
        }
        self.context.metrics.pods.store(self.cache.pod_count(), Relaxed);
        self.context.metrics.interrupted_watches.store(self.cache.errors.len(), Relaxed);
    }

    fn on_tick(&mut self) {
        let StoreRecords { jobs, dirty, .. } = &mut self.records;
        let failed = self.rendered.iter().filter(|(_, rendered)| rendered.objects.is_err());
        let failed = failed.map(|(owner, _)| owner).chain(self.writer.failed_owners());
        dirty.extend(failed.map(|owner| owner.app.clone()));
        self.rendered
            .retain(|owner, old| old.objects.is_ok() && jobs.apps.contains_key(&owner.app));
        // Time can change a held instance, which has no status, and one that is not ready yet.
        let waiting = jobs.apps.iter().filter(|(_, app)| {
            app.instances.len() != app.statuses.len()
                || app
                    .statuses
                    .values()
                    .any(|status| status.phase == Phase::Running && !status.ready)
        });
        dirty.extend(waiting.map(|(name, _)| name.clone()));
    }

    /// Returns `None` for an app that the store lacks or cannot read. Its objects are left alone.
    fn view<'v>(&'v self, app: &'v str) -> Option<AppView<'v>> {
        Some(AppView { name: app, state: self.records.jobs.app(app).ok()?, cache: &self.cache })
    }

    async fn reconcile(&mut self, app: &str) -> Result<(), RoundError> {
        self.render(app).await;
        let Some(view) = self.view(app) else { return Ok(()) };
        let ops: Vec<_> = owners(view)
            .chunk_by(Owner::is_same_service)
            .flat_map(|parts| self.mirror(view, parts))
            .collect();
        self.records.commit(&ops).await?;
        // The wait for the commit may have brought newer jobs.
        self.render(app).await;
        let Some(view) = self.view(app) else { return Ok(()) };
        let mut all = BTreeSet::from_iter(owners(view));
        // A canary or a run can end without any object, and its error must still be forgotten.
        all.extend(self.writer.failed_owners().filter(|owner| owner.app == app).cloned());
        let plans: Vec<_> = all.into_iter().map(|o| (self.plan(view, &o), o)).collect();
        let removable = self.removable(view);
        for (mut actions, owner) in plans {
            if actions.is_empty() {
                self.writer.forget_error(&owner);
            }
            self.writer.retain_due(&owner, &mut actions);
            if !actions.is_empty() {
                // Kubernetes cannot check the epoch. The next leader repairs a write that is late.
                self.records.check_epoch().await?;
                self.writer.start(owner, actions);
            }
        }
        match removable {
            Some((key, revision)) => self.records.remove(key, revision).await,
            None => Ok(()),
        }
    }

    /// Renders the app's routes, policies and jobs, if they have changed.
    async fn render(&mut self, app: &str) {
        let WorkloadLoop { store, configs, secrets, installation, .. } = self.context;
        let Ok(state) = self.records.jobs.app(app) else { return };
        let Some(record) = &state.record else { return };
        let manifest = &record.value.app;
        let wanted = wanted_owners(app, state);
        self.rendered.retain(|owner, _| owner.app != app || wanted.contains(owner));
        for owner in wanted {
            let job = state.jobs.get(&owner.service);
            let revision = job.map_or(record.revision, |job| job.revision.max(record.revision));
            if self.rendered.get(&owner).is_some_and(|old| old.revision == revision) {
                continue;
            }
            let objects = match job {
                None => render_shared(manifest, installation)
                    .map(to_objects)
                    .map_err(|error| one_line(&error)),
                Some(job) if job.value.state != JobState::Run => Ok(Vec::new()),
                Some(job) => fetch_values(&**store, configs, secrets, job, owner.part)
                    .await
                    .and_then(|values| render_job(manifest, &job.value, values, installation))
                    .map_err(|error| one_line(&error.to_string())),
            };
            self.writer.forget_error(&owner);
            self.rendered.insert(owner, Rendered { revision, objects });
        }
    }

    fn planner(&self, owner: &Owner) -> Option<Planner<'_>> {
        let desired: &[_] = match self.rendered.get(owner) {
            None if owner.part != ServicePart::Main => &[],
            rendered => rendered?.objects.as_ref().ok()?,
        };
        Some(Planner { desired, owned: self.cache.get(owner) })
    }

    fn plan(&self, view: AppView<'_>, owner: &Owner) -> Vec<Action> {
        let part = PartView::new(view, owner);
        let goal = match part {
            Some(part) => match part.goal() {
                Goal::Run if self.policy_wait_reason(view).is_some() => Goal::Wait,
                goal => goal,
            },
            None if owner.service.is_empty() && !is_removed(view) => Goal::Run,
            None => {
                return Planner { desired: &[], owned: self.cache.get(owner) }.plan(Goal::Remove);
            }
        };
        let mut actions = self.planner(owner).map(|planner| planner.plan(goal)).unwrap_or_default();
        if let Some(part) = part.filter(|_| self.policy_wait_reason(view).is_none()) {
            if matches!(goal, Goal::KeepPods | Goal::Wait) {
                actions.extend(part.update_held_workload());
            }
            actions.extend(part.release_singleton());
        }
        let is_rolling = || {
            let mut planners = owners(view).into_iter().filter_map(|other| self.planner(&other));
            planners.any(|planner| planner.has_outdated_pods())
        };
        actions.retain(|action| {
            !(goal == Goal::Run && action.deletes_gateway_service() && is_rolling())
        });
        actions
    }

    /// Returns the reason to start no Pod of a meshed app, because it would be open to every caller.
    fn policy_wait_reason(&self, view: AppView<'_>) -> Option<String> {
        view.state.record.as_ref()?.value.app.mesh.as_ref()?;
        let owner = Owner::new(view.name, "");
        if self.planner(&owner).is_some_and(|planner| planner.is_applied()) {
            return None;
        }
        let error = self.rendered.get(&owner).and_then(|new| new.objects.as_ref().err().cloned());
        let error = error.or_else(|| Some(one_line(&self.writer.error(&owner)?.to_string())));
        Some(error.unwrap_or_else(|| "the mesh's policies are not applied yet".to_owned()))
    }

    /// Returns the operations that make the store match the Pods of one service's `parts`.
    fn mirror(&self, view: AppView<'_>, parts: &[Owner]) -> Vec<Op> {
        let stored = view.state.instances_of(&parts[0].service);
        let (mut instances, mut registrations) = (Vec::new(), Vec::new());
        let serials = stored.iter().map(|old| old.instance.serial() + 1);
        let mut serial = serials.fold(self.records.jobs.revision.get(), u64::max);
        for owner in parts {
            let Some(part) = PartView::new(view, owner) else { continue };
            let run = owner.part.run_number();
            let own: Vec<_> =
                stored.iter().copied().filter(|old| old.instance.run == run).collect();
            // The stable Pods keep a secret that their job has replaced.
            let is_stable = owner.part == ServicePart::Main && part.job.stable.is_some();
            let planner = self.planner(owner).filter(|it| !(is_stable && it.has_outdated_pods()));
            let mirror = PodMirror {
                job: &part_job(part.job, owner.part),
                pods: &part.owned.pods,
                stored: &own,
                slot_count: part.slot_count(),
                wait_reasons: &self.wait_reasons(part, owner),
                condition: self.condition(owner),
                has_values: part.is_wanted() && planner.is_some_and(|it| it.has_values()),
                serial,
                now_ms: (self.context.options.now_ms)(),
            };
            let new = match run {
                Some(number) => {
                    Vec::from_iter(part.job.runs.get(number).and_then(|it| mirror.run_instance(it)))
                }
                None => mirror.instances(),
            };
            // The parts share slots, so their ids must differ in the serial.
            serial = new.iter().map(|new| new.instance.serial() + 1).fold(serial, u64::max);
            registrations.extend(new.iter().filter_map(|new| mirror.registration(new)));
            instances.extend(new);
        }
        let mut ops = self.records.registry_ops(&parts[0], registrations);
        ops.extend(instance_ops(view.name, &stored, &instances));
        ops
    }

    fn wait_reasons(&self, part: PartView<'_>, owner: &Owner) -> Vec<String> {
        if !part.is_wanted() {
            return Vec::new();
        }
        let mut reasons = part.wait_reasons();
        reasons.extend(self.policy_wait_reason(part.app));
        if let Some(CheckError::Unavailable(error)) = self.writer.error(owner) {
            reasons.push(one_line(&error.to_string()));
        }
        reasons
    }

    fn condition(&self, owner: &Owner) -> Option<WorkloadCondition> {
        match (self.rendered.get(owner).map(|new| &new.objects), self.writer.error(owner)) {
            (Some(Err(reason)), _) | (_, Some(CheckError::Refused(reason))) => {
                Some(WorkloadCondition::Rejected(reason.clone()))
            }
            _ if owner.part.run_number().is_some() => {
                self.cache.condition(self.cache.get(owner).workload()?.1)
            }
            // The condition of an outdated workload does not describe this job.
            _ => self.cache.condition(self.planner(owner)?.applied_workload()?),
        }
    }

    /// Returns the key of a removed job or app that has nothing left in Kubernetes.
    fn removable(&self, view: AppView<'_>) -> Option<(String, Revision)> {
        let is_gone = |service: &str| {
            self.cache.errors.is_empty()
                && view.parts(service).next().is_none()
                && self.writer.is_settled(&Owner::new(view.name, service))
                && view.state.instances_of(service).is_empty()
        };
        if is_removed(view) && owners(view).iter().all(|owner| is_gone(&owner.service)) {
            return Some((keys::app(view.name), view.state.record.as_ref()?.revision));
        }
        let mut jobs = view.state.jobs.iter();
        let (name, job) =
            jobs.find(|(name, job)| job.value.state == JobState::Remove && is_gone(name))?;
        Some((keys::job(view.name, name), job.revision))
    }
}

impl Drop for Reconciler<'_> {
    fn drop(&mut self) {
        self.context.metrics.pods.store(0, Relaxed);
        self.context.metrics.interrupted_watches.store(0, Relaxed);
    }
}

/// Returns the app itself, each job's main part, and the other parts that have to be rendered.
fn wanted_owners(app: &str, state: &MirroredApp) -> BTreeSet<Owner> {
    let mut owners = BTreeSet::from([Owner::new(app, "")]);
    for (name, job) in &state.jobs {
        owners.extend(
            wanted_parts(&job.value).into_iter().map(|it| Owner::new(app, name).with_part(it)),
        );
    }
    owners
}

/// Returns the owners that are wanted, or have an instance or an object, sorted by service.
fn owners(view: AppView<'_>) -> Vec<Owner> {
    let mut owners = wanted_owners(view.name, view.state);
    owners.extend(view.state.instances.values().map(|stored| {
        let part = stored.value.run.map_or(ServicePart::Main, ServicePart::Run);
        Owner::new(view.name, &stored.value.service).with_part(part)
    }));
    owners.extend(view.cache.owners(view.name).cloned());
    owners.into_iter().collect()
}

/// Returns whether the app was taken down, and its jobs are gone.
fn is_removed(view: AppView<'_>) -> bool {
    let record = view.state.record.as_ref();
    view.state.jobs.is_empty() && record.is_some_and(|old| old.value.state == AppState::Remove)
}
