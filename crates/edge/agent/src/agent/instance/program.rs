//! Prepares this node for a service that was deployed from another machine.

use std::sync::Arc;

use synod_base::Backoff;
use synod_jobs::Assignment;
use synod_spec::NODE_DIR;
use tokio::time::sleep;

use super::InstanceTask;
use crate::one_line::one_line;

const FETCH_BACKOFF: Backoff = Backoff::from_millis(200, 10_000);

impl InstanceTask {
    /// Waits until the node has the service's image or artifact, and returns the assignment with
    /// this node's paths. Returns `None` if the start is cancelled.
    pub(super) async fn localize(&mut self, assignment: &Assignment) -> Option<Assignment> {
        let mut local = assignment.clone();
        if assignment.job.spec.is_relocated() {
            self.fetch_program(assignment).await?;
            let data_dir = self.context.data_dir.to_string_lossy();
            Arc::make_mut(&mut local.job).spec.replace_directory(NODE_DIR, &data_dir);
        }
        Some(local)
    }

    async fn fetch_program(&mut self, assignment: &Assignment) -> Option<()> {
        let mut job = (*assignment.job).clone();
        let source = self.context.programs.clone().filter(|source| !source.reserve(&job));
        let Some(source) = source else { return Some(()) };
        let kind = if job.spec.image().is_some() { "image" } else { "artifact" };
        self.status.reason = Some(format!("downloading its {kind}"));
        self.report_status();
        let mut delay = FETCH_BACKOFF.min;
        loop {
            let fetched = tokio::select! {
                biased;
                () = self.start_cancelled() => return None,
                fetched = source.fetch(&job) => fetched,
            };
            let Err(error) = fetched else { return Some(()) };
            self.status.reason = Some(one_line(&format!("waiting for its {kind}: {error}")));
            self.report_status();
            // No event announces that a server or a registry is back.
            tokio::select! {
                biased;
                () = self.start_cancelled() => return None,
                () = sleep(delay) => delay = FETCH_BACKOFF.after(delay),
            }
            // The registry's login may have been corrected.
            if let Some(bindings) = &*self.wanted_bindings.borrow() {
                job.bindings.clone_from(bindings);
            }
        }
    }
}
