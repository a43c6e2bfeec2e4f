//! Reports the rollouts of a watched app.

use synod_cli_session::deadline::CommandDeadline;
use synod_cli_session::rollout_tracker::{
    awaiting_promotion, is_advancing, open_rollout, promotion_hints,
};
use synod_jobs::{AppState, AppStatus};
use synod_operation::Failure;

use super::{AppWatcher, pending_reloads};

pub(super) const TIMEOUT_HINT: &str =
    "the rollout continues; `synod rollout status` shows what it waits for";

impl AppWatcher {
    /// Prints the progress of rollouts. Fails once for each that was reverted, halted or superseded.
    pub(super) async fn check_rollouts(&mut self, status: &AppStatus) -> Result<(), Failure> {
        if status.state == AppState::Remove {
            return Ok(());
        }
        for line in self.rollouts.progress(status, &self.terminal) {
            self.display.info(&line);
        }
        self.rollouts.take_failure(&self.client, status, &self.terminal).await.map_or(Ok(()), Err)
    }

    /// Returns whether the selected services only wait for a promotion, and if so prints a hint.
    pub(super) fn report_pause(
        &mut self,
        status: &AppStatus,
        is_selected: impl Fn(&str) -> bool,
    ) -> bool {
        let waiting = awaiting_promotion(status);
        if !waiting.iter().any(|name| is_selected(name)) {
            return false;
        }
        let mut rest = status.clone();
        rest.services.retain(|it| is_selected(&it.name) && !waiting.contains(&&*it.name));
        let is_paused = rest.is_settled() && pending_reloads(&rest).next().is_none();
        if is_paused {
            promotion_hints(status).for_each(|hint| self.display.info(&hint));
        }
        is_paused
    }

    /// Checks the rollouts that a restart of `services` waits for. Returns whether it is paused.
    pub(super) async fn check_restart(
        &mut self,
        status: &AppStatus,
        services: &[String],
        deadline: &mut CommandDeadline,
    ) -> Result<bool, Failure> {
        let is_selected = |name: &str| services.iter().any(|service| service == name);
        let mut selected = status.clone();
        selected.services.retain(|service| is_selected(&service.name));
        self.check_rollouts(&selected).await?;
        // A new instance may wait for the rollout of a service that it needs.
        deadline.set_suspended(status.services.iter().any(is_advancing));
        let in_rollout = selected.services.iter().filter(|it| open_rollout(it).is_some());
        let is_replacing = in_rollout
            .flat_map(|it| &it.instances)
            .any(|it| self.old_instances.contains(&it.instance.id));
        Ok(!is_replacing && self.report_pause(status, is_selected))
    }

    /// Sets the status from before a restart.
    pub(crate) fn set_baseline(&mut self, status: &AppStatus) {
        let reports = status.services.iter().flat_map(|service| &service.instances);
        self.old_instances = reports.map(|report| report.instance.id.clone()).collect();
        self.rollouts.ignore_halted(status);
    }
}
