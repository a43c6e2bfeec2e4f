//! Restarts a crashed instance on a cluster's node that cannot reach the control loop.
//!
//! The instance keeps its id, address and ports, so its registration stays valid in every gateway
//! without a write to the store.

use std::collections::BTreeMap;
use std::sync::Arc;

use synod_jobs::Assignment;
use synod_placement::{Exit, InstanceStatus, ObservedInstance, Phase, local_restart};
use tokio::sync::{OnceCell, watch};
use tokio::time::{Instant, sleep, timeout_at};

use super::launch::LaunchedInstance;
use super::{DesiredMode, InstanceTask};
use crate::agent::quorum_check::RECHECK_INTERVAL;
use crate::agent::registration::RegistryEntry;
use crate::assignment_record::AssignmentRecord;
use crate::last_start;
use crate::probe::PreviousHealth;
use crate::values::{EnvTable, ResolvedValues};

/// The inputs of a start that would otherwise come from the servers.
#[derive(Default)]
pub(super) struct RestartInputs {
    /// `None` outside a cluster.
    pub(super) assignment: Option<Assignment>,
    pub(super) env: Arc<OnceCell<Option<EnvTable>>>,
    pub(super) values: watch::Sender<Option<Arc<ResolvedValues>>>,
    /// The ports of the previous process.
    pub(super) ports: Option<BTreeMap<String, u16>>,
}

impl InstanceTask {
    /// Lets a cluster's node restart the instance, if `assignment` has the job that it runs.
    pub(crate) fn allow_local_restart(&mut self, assignment: &Assignment) {
        if self.context.quorum.is_some() && assignment.is_current() {
            self.restart.assignment = Some(assignment.clone());
        }
    }

    /// Drives a started instance until its final exit, and reports that.
    pub(super) async fn supervise(
        &mut self,
        mut launched: LaunchedInstance,
        mut entry: RegistryEntry,
        mut previous: PreviousHealth,
    ) {
        let exit = loop {
            let (link, status, record) = launched;
            let renewals = self.keep_lease(&record.service);
            let exit = tokio::select! {
                exit = self.run(link, status, &record, &mut entry, previous) => exit,
                never = renewals => match never {},
            };
            let (stop_requested, exit) = (exit.stop_requested, self.classify_exit(&record, exit));
            if stop_requested {
                break exit;
            }
            match Box::pin(self.restart_locally(&record, exit)).await {
                Ok(next) => (launched, previous) = (next, PreviousHealth::default()),
                Err(exit) => break exit,
            }
        };
        entry.deregister().await;
        self.ports = None;
        self.finish(exit);
    }

    /// Starts the instance again, or returns the exit for the control loop to handle.
    async fn restart_locally(
        &mut self,
        record: &AssignmentRecord,
        mut exit: Exit,
    ) -> Result<LaunchedInstance, Exit> {
        while let Some(mut assignment) = self.wait_for_restart(&exit).await {
            let (instance, cause) = (&self.id, &exit.cause);
            tracing::warn!("{instance} {cause}; restarting it here, since no server has a quorum");
            self.kill_orphans(&record.processes).await;
            // The start fails with its own error if the directory is unusable.
            let _ = last_start::archive_and_remove(&self.directory);
            self.volume_locks.clear();
            (self.token, self.status.started_ms) = (None, None);
            self.restart.ports = Some(record.ports.clone());
            match self.launch(&mut assignment).await {
                Ok(launched) => return Ok(launched),
                Err(failed) => exit = failed,
            }
        }
        Err(exit)
    }

    /// Waits for the backoff after `exit`. Returns `None` if the restart policy forbids a restart,
    /// or as soon as the servers are reachable.
    async fn wait_for_restart(&mut self, exit: &Exit) -> Option<Assignment> {
        let assignment = self.restart.assignment.as_mut()?;
        let status = InstanceStatus {
            phase: Phase::Exited,
            exit: Some(exit.clone()),
            ..self.status.clone()
        };
        let ended = ObservedInstance { instance: &assignment.instance, status: Some(&status) };
        let (delay, next) = local_restart(&assignment.job, ended)?;
        assignment.instance = Arc::new(next);
        let deadline = Instant::now() + delay;
        if !self.context.is_cut_off().await {
            return None;
        }
        self.mark_unready();
        self.report_status();
        let reconnected = async {
            while self.context.is_cut_off().await {
                // No event announces that the servers are back.
                sleep(RECHECK_INTERVAL).await;
            }
        };
        let is_due = timeout_at(deadline, reconnected).await.is_err();
        self.restart
            .assignment
            .clone()
            .filter(|_| is_due && *self.desired.borrow() < DesiredMode::Finish)
    }
}
