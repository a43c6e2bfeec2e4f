//! Connects an instance's task to its configurations and secrets.

use std::io;

use synod_base::Backoff;
use synod_jobs::Assignment;
use synod_shim::protocol::ShimStatus;
use synod_spec::Service;
use tokio::time::sleep;

use super::InstanceTask;
use crate::one_line::one_line;
use crate::probe::ProbeTarget;
use crate::reload::{ReloadStatus, Reloader};
use crate::values::{ResolvedValues, ValueDirectory, ValuesRecord};

const FETCH_BACKOFF: Backoff = Backoff::from_millis(100, 2_000);

impl InstanceTask {
    /// Waits until the service's values can be read. Returns `None` if the start is cancelled.
    pub(super) async fn fetch_values(&mut self, assignment: &Assignment) -> Option<ResolvedValues> {
        let (source, job) = (self.context.values.clone(), &assignment.job);
        let app = &assignment.instance.app;
        let mut delay = FETCH_BACKOFF.min;
        loop {
            // An unreadable secret may have been set again since the last attempt.
            let wanted = self.wanted_bindings.borrow().clone();
            let bindings = wanted.as_ref().unwrap_or(&job.bindings);
            let error = tokio::select! {
                biased;
                values = ResolvedValues::fetch(&*source, app, &job.spec, bindings) => match values {
                    Ok(values) => return Some(values),
                    Err(error) => error,
                },
                () = self.start_cancelled() => return None,
            };
            self.status.reason = Some(one_line(&format!("waiting to start: {error}")));
            self.report_status();
            tokio::select! {
                biased;
                () = self.start_cancelled() => return None,
                () = sleep(delay) => delay = FETCH_BACKOFF.after(delay),
            }
        }
    }

    /// Records the versions that the instance starts with, and writes its files and secrets.
    pub(super) fn write_values(
        &mut self,
        directory: Option<ValueDirectory>,
        values: &ResolvedValues,
    ) -> io::Result<()> {
        if values.bindings.is_empty() {
            return Ok(());
        }
        let bindings = values.bindings.clone();
        let record = ValuesRecord { directory, bindings, is_reloading: false };
        self.directory.create()?;
        self.directory.write_values(&record)?;
        self.status.bindings = record.bindings;
        record.directory.map_or(Ok(()), |directory| directory.write(values))
    }

    pub(super) fn reloader(
        &self,
        service: &Service,
        target: ProbeTarget,
        shim: &ShimStatus,
    ) -> Reloader {
        let bindings = self.status.bindings.clone();
        self.reload_status.send_replace(ReloadStatus { bindings, ..ReloadStatus::default() });
        Reloader {
            source: self.context.values.clone(),
            directory: self.directory.clone(),
            service: service.clone(),
            target,
            main_process: shim.process.map(Into::into),
            wanted: self.wanted_bindings.clone(),
            was_ready: self.was_ready.subscribe(),
            status: self.reload_status.clone(),
        }
    }
}
