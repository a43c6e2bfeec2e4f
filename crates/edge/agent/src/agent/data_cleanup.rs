//! Records the current data directories, and deletes those that rebuilds have left behind.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use synod_jobs::Assignment;
use synod_spec::path_on_node;
use synod_sys::directory_lock::DirectoryLock;
use synod_task::TaskKind;

use super::Agent;
use crate::slot_paths::SlotPaths;

impl Agent {
    /// Records the slot's directories for `synod data`, which exists only in a cluster.
    pub(super) fn record_slot_paths(&self, Assignment { instance, job, .. }: &Assignment) {
        if self.context.programs.is_none() {
            return;
        }
        let (app, service) = (&job.app, &job.spec.name);
        let paths = SlotPaths::of(app, &job.spec, instance.slot, job.directories.current);
        if let Err(error) = paths.save(&self.context.data_dir, app, service, instance.slot) {
            tracing::warn!(app, service, %error, "failed to record the paths of a slot's data");
        }
    }

    /// Deletes a service's unneeded data directories. Locked ones are retried when an instance of
    /// the service exits.
    pub(super) fn delete_unneeded_data(&self, app: &str, service: &str) {
        let assignments = self.assignments.iter().filter(|((assigned_app, _), assignment)| {
            assigned_app == app && assignment.job.spec.name == service
        });
        let paths: Vec<PathBuf> = assignments
            .flat_map(|(_, assignment)| unneeded_paths(assignment, &self.context.data_dir))
            .collect();
        if paths.is_empty() {
            return;
        }
        self.tasks.spawn(TaskKind::transient("unneeded-data"), async move {
            let delete = move || paths.iter().for_each(|path| delete(path));
            // The deletion finishes on its own, and the next agent deletes anything it misses.
            let _ = tokio::task::spawn_blocking(delete).await;
        });
    }
}

fn unneeded_paths(assignment: &Assignment, data_dir: &Path) -> Vec<PathBuf> {
    let Assignment { instance, job, .. } = assignment;
    let numbers = job.directories.unneeded.iter();
    let paths = numbers.filter_map(|number| job.spec.numbered_data_dir(instance.slot, *number));
    paths.map(|path| path_on_node(&path, data_dir)).filter(|path| path.exists()).collect()
}

fn delete(path: &Path) {
    let deleted = DirectoryLock::acquire(path).and_then(|lock| match lock {
        Some(_lock) => fs::remove_dir_all(path).map(|()| true),
        None => Ok(false),
    });
    let path = path.display();
    match deleted {
        Ok(true) => tracing::info!(%path, "deleted a data directory left by a rebuild"),
        Ok(false) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => {
            tracing::warn!(%path, %error, "failed to delete a data directory left by a rebuild");
        }
    }
}
