//! Adopts instances that an earlier agent started.

use synod_jobs::Assignment;
use synod_placement::{Exit, ExitCause};
use synod_shim::Adoption;
use synod_spec::{Health, Probe, ProbeAction};
use synod_sys::clock::now_ms;
use synod_sys::directory_lock::DirectoryLock;

use super::{InstanceTask, shim_lost_exit};
use crate::agent::registration::RegistryEntry;
use crate::assignment_record::AssignmentRecord;
use crate::last_start;
use crate::offline;
use crate::probe::PreviousHealth;
use crate::process_set::ProcessSet;
use crate::volumes::AppVolumes;

impl InstanceTask {
    /// Takes back the token, address and volumes of an instance that an earlier agent started.
    pub(crate) fn reclaim(&mut self, record: &AssignmentRecord) {
        let AssignmentRecord { app, service, slot, address, .. } = record;
        self.register_token(&service.name, record.created_ms);
        self.network =
            Some(self.context.networks.join(app, service, *slot, *address, &self.status));
        let volumes = AppVolumes::new(&self.context.data_dir, app).exclusive(service, *slot);
        let in_use = volumes.iter().filter(|_| offline::has_shim(&self.directory));
        self.volume_locks = in_use.filter_map(|dir| DirectoryLock::acquire(dir).ok()?).collect();
    }

    /// Adopts an instance that an earlier agent started, and drives it until it exits.
    pub(crate) async fn run_adopted(mut self, record: AssignmentRecord) {
        let mut entry = RegistryEntry::new(self.context.clone(), &record, true);
        // Reserve the ports first, so that other instances that need them wait for this one.
        if record.address.is_none() {
            self.ports = Some(self.context.ports.reserve(&self.name(), record.ports.clone()));
        }
        let previous = PreviousHealth {
            ready: self
                .reported_status
                .as_ref()
                .is_some_and(|status| status.ready || status.standby_address.is_some()),
        };
        match self.adopt(&mut entry).await {
            Adoption::Running(link, status) => {
                tracing::info!(instance = self.id, "instance adopted");
                kill_stale_probes(&record).await;
                entry.restore_address().await;
                self.supervise((*link, status, record), entry, previous).await;
            }
            adoption => {
                let exit = match adoption {
                    Adoption::Exited(exit) => exit,
                    _ => shim_lost_exit(),
                };
                self.kill_orphans(&record.processes).await;
                entry.deregister().await;
                self.finish(Exit { unobserved: true, ..self.classify_exit(&record, exit) });
            }
        }
    }

    /// Drives an instance that has no readable record: it is new, or its record is lost or corrupt.
    /// Searches for its processes before starting it, because it may still be running and a second
    /// copy would use the same files.
    pub(crate) async fn run_without_record(mut self, assignment: Option<Assignment>) {
        let found = self.find_processes().await;
        let never_ran = self.status.pid.is_none() && self.status.exit.is_none();
        match (found, assignment) {
            // Only the record has a container's address or an artifact's directory.
            (Some(processes), Some(assignment))
                if assignment.job.spec.container.is_none()
                    && assignment.job.spec.artifact.is_none() =>
            {
                let record =
                    AssignmentRecord::new(&assignment, self.status.ports.clone(), processes);
                // Best effort: the next agent can also recover without the record.
                let _ = self.directory.create();
                let _ = self.directory.write_assignment(&record);
                self.register_token(&record.service.name, record.created_ms);
                return self.run_adopted(record).await;
            }
            (None, Some(assignment)) if never_ran => {
                // Any existing directory belongs to an earlier instance.
                let _ = last_start::archive_and_remove(&self.directory);
                return self.run_new(assignment).await;
            }
            (Some(processes), _) => {
                let directory = self.directory.clone();
                // Processes that ignore the stop request are killed below.
                let _ = tokio::task::spawn_blocking(move || offline::stop(&directory, None)).await;
                self.kill_orphans(&processes).await;
            }
            (None, _) => {}
        }
        // The instance ran before and is gone. Instances never start twice.
        let (cause, at_ms) = (ExitCause::ShimLost, now_ms());
        self.finish(Exit { cause, failure: true, at_ms, unobserved: true });
    }

    async fn find_processes(&self) -> Option<ProcessSet> {
        if self.status.pid.is_none() && !self.directory.path().exists() {
            return None;
        }
        let (directory, pid) = (self.directory.clone(), self.status.pid);
        let (app, id) = (self.app.clone(), self.id.clone());
        let find = move || {
            ProcessSet::find(&directory).or_else(|| ProcessSet::from_instance_pid(pid?, &app, &id))
        };
        tokio::task::spawn_blocking(find).await.ok().flatten()
    }
}

/// Kills probe commands left behind by an agent that was killed.
async fn kill_stale_probes(record: &AssignmentRecord) {
    let Health { ready, live, start } = &record.service.health;
    let is_command = |probe: &Probe| {
        matches!(probe.action, ProbeAction::Exec { .. } | ProbeAction::ExecArgs { .. })
    };
    if [ready, live, start].into_iter().flatten().any(is_command) {
        let processes = record.processes.clone();
        // This blocks for a few seconds at most, so `Tasks` need not track or cancel it.
        let _ = tokio::task::spawn_blocking(move || processes.kill_probes()).await;
    }
}
