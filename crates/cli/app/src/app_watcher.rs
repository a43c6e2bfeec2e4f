//! Displays an app's status until it reaches the desired state.

mod display_events;
mod failure_logs;
mod outage;
mod rollouts;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use jiff::Timestamp;
use synod_agent::offline;
use synod_cli_session::deadline::CommandDeadline;
use synod_cli_session::log_lines;
use synod_cli_session::rollout_tracker::{RolloutTracker, is_advancing, open_rollout};
use synod_client::{AdminClient, JsonLineStream};
use synod_correlate::printable;
use synod_daemon::launch::SHORT_DAEMON_TIMEOUT;
use synod_datadir::DataDir;
use synod_diagnose::stalled::summaries;
use synod_jobs::{AppState, AppStatus, InstanceReport};
use synod_operation::{Failure, FailureKind, Interrupts, kind_of};
use synod_placement::{Desired, ExitCause, Instance, JobState, NEVER_MS, Phase, ServiceState};
use synod_spec::Kind;
use synod_term::Terminal;

use crate::needs::transitive_needs;
use crate::view::{LiveDisplay, PendingServices, gateway_addresses, remote_url_hint};
use display_events::{DisplayEvent, DisplayEvents};
use outage::OutagePolicy;

/// The maximum number of pending services listed in a message.
const LISTED_MAX: usize = 20;

/// The delay before a restart or stop prints its pending services.
const WAIT_NOTICE_DELAY: Duration = Duration::from_secs(3);

/// The delay before a start prints its pending services.
const START_NOTICE_DELAY: Duration = Duration::from_secs(5);

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitOutcome {
    /// Another command stopped the app.
    Gone,
    Interrupted,
    /// The remaining services wait for `synod rollout promote`.
    Paused,
    /// Every service is in its desired state: ready, done or stopped.
    Settled,
}

/// The state that a command waits for a service to reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServiceGoal {
    /// All instances are new and ready.
    Replaced,
    /// No instances remain.
    Stopped,
}

/// Watches one app's status and displays it.
pub(crate) struct AppWatcher {
    app: String,
    client: AdminClient,
    display: LiveDisplay,
    statuses: JsonLineStream,
    events: DisplayEvents,
    /// Failed instances whose last log lines were printed.
    reported_failures: BTreeSet<String>,
    /// Instances whose failed predecessor was already looked up.
    checked_replacements: BTreeSet<String>,
    /// Instances that were deliberately stopped.
    stopping: BTreeSet<String>,
    /// The services and the texts of the printed failures, to avoid repeating them.
    printed_tails: BTreeSet<(String, String)>,
    terminal: Terminal,
    /// If set, the directory used to verify that ready instances are still running.
    data_dir: Option<DataDir>,
    pub(crate) is_cluster: bool,
    pub(crate) rollouts: RolloutTracker,
    /// The instances that a restart replaces. The state of a service in a rollout does not show them.
    old_instances: BTreeSet<String>,
}

impl AppWatcher {
    pub(crate) async fn open(client: &AdminClient, app: &str, terminal: Terminal) -> Result<Self> {
        let health = client.show_health().await?;
        let statuses = client.app(app).watch().await?;
        let (port, listeners) = gateway_addresses(&health.info);
        let mut display = LiveDisplay::new(terminal, port, listeners);
        display.remote_url_hint = client.is_remote().then(|| remote_url_hint(&health.info));
        Ok(Self {
            app: app.to_owned(),
            client: client.clone(),
            display,
            statuses,
            events: DisplayEvents::new()?,
            reported_failures: BTreeSet::new(),
            checked_replacements: BTreeSet::new(),
            stopping: BTreeSet::new(),
            printed_tails: BTreeSet::new(),
            terminal,
            data_dir: None,
            is_cluster: false,
            rollouts: RolloutTracker::default(),
            old_instances: BTreeSet::new(),
        })
    }

    /// Ignores statuses that report an instance as ready although its process has exited.
    pub(crate) fn with_process_check(self, data_dir: &DataDir) -> Self {
        Self { data_dir: Some(data_dir.clone()), ..self }
    }

    /// Returns whether `status` reports an instance as ready although its process has exited. The
    /// store can lag after an outage; a newer status will follow.
    fn is_stale(&self, status: &AppStatus) -> bool {
        let Some(data_dir) = self.data_dir.as_ref().filter(|_| status.is_settled()) else {
            return false;
        };
        let reports = status.services.iter().flat_map(|service| &service.instances);
        let desired = reports.filter(|report| report.instance.desired == Desired::Run);
        desired.filter_map(|report| report.status.as_ref()).any(|reported| {
            let is_ready = reported.ready && reported.phase == Phase::Running;
            is_ready && offline::has_exited(data_dir.path(), &self.app, &reported.id)
        })
    }

    /// Also streams the services' logs from `since`, and switches to scrolling output.
    pub(crate) async fn follow_logs(&mut self, since: Timestamp) -> Result<()> {
        self.events.follow_logs(&self.client, &self.app, since).await?;
        self.display.disable_redraw();
        Ok(())
    }

    /// Reopens the streams, for example after a daemon restart. Earlier output is not repeated.
    pub(crate) async fn reopen(&mut self) -> Result<()> {
        let health = self.client.show_health().await?;
        self.statuses = self.client.app(&self.app).watch().await?;
        let (port, listeners) = gateway_addresses(&health.info);
        self.display.set_gateway(port, listeners);
        if self.events.has_logs() {
            self.events.follow_logs(&self.client, &self.app, Timestamp::UNIX_EPOCH).await?;
        }
        Ok(())
    }

    /// Waits for a new daemon if `error` is `Unreachable`, and fails with `error` otherwise.
    /// Returns `None` once reconnected, or the outcome that ended the wait.
    async fn reconnect(
        &mut self,
        error: anyhow::Error,
        interrupts: &mut Interrupts,
    ) -> Result<Option<WaitOutcome>> {
        if kind_of(&error) != FailureKind::Unreachable {
            return Err(error);
        }
        self.display.clear();
        let outage = match self.client.kube_location() {
            Some(_) => OutagePolicy::kubernetes(&self.app),
            None => OutagePolicy::daemon(&self.app),
        };
        self.terminal.info(&outage.lost);
        let reopened = async {
            loop {
                match tokio::time::timeout(RESPONSE_TIMEOUT, self.reopen()).await {
                    Ok(Err(error)) if kind_of(&error) == FailureKind::Unreachable => {}
                    Ok(reopened) => return reopened,
                    Err(_) => {}
                }
                tokio::time::sleep(outage.interval).await;
            }
        };
        let reopened = tokio::select! {
            biased;
            () = interrupts.next() => return Ok(Some(WaitOutcome::Interrupted)),
            reopened = reopened => reopened,
            () = tokio::time::sleep(outage.timeout) => {
                let message = format!(
                    "{}; {} keeps running: `synod up` shows it again, and `synod down` stops it \
                     [SYN-0005]",
                    outage.expired, self.app
                );
                return Err(Failure::new(FailureKind::Unreachable, message).into());
            }
        };
        match reopened {
            Ok(()) => {
                self.terminal.info(&outage.restored);
                Ok(None)
            }
            Err(error) if kind_of(&error) == FailureKind::NotFound => Ok(Some(self.report_gone())),
            Err(error) => Err(error),
        }
    }

    fn handle_event(&mut self, event: DisplayEvent) {
        match event {
            DisplayEvent::Log(line) => {
                if let Some(text) = log_lines::format_line(&line, &self.terminal) {
                    self.display.info(&text);
                }
            }
            DisplayEvent::Resized => self.display.resize(),
        }
    }

    /// Waits until every service is in its desired state.
    ///
    /// `hint` is appended to the error, and describes the state in which the app is left.
    pub(crate) async fn wait_until_settled(
        &mut self,
        interrupts: &mut Interrupts,
        mut deadline: CommandDeadline,
        hint: &str,
    ) -> Result<WaitOutcome> {
        loop {
            match self.watch_until_settled(interrupts, &mut deadline, hint).await {
                Err(error) => {
                    if let Some(outcome) = self.reconnect(error, interrupts).await? {
                        return Ok(outcome);
                    }
                }
                outcome => return outcome,
            }
        }
    }

    async fn watch_until_settled(
        &mut self,
        interrupts: &mut Interrupts,
        deadline: &mut CommandDeadline,
        hint: &str,
    ) -> Result<WaitOutcome> {
        let notice_timer = tokio::time::sleep(START_NOTICE_DELAY);
        tokio::pin!(notice_timer);
        let mut pending_shown = self.display.redraws();
        let mut last_status: Option<AppStatus> = None;
        let mut failing = BTreeSet::new();
        loop {
            tokio::select! {
                biased;
                () = interrupts.next() => return Ok(WaitOutcome::Interrupted),
                () = &mut notice_timer, if !pending_shown => {
                    pending_shown = true;
                    let pending = last_status.as_ref().map(|status| format_pending(status, |_| true));
                    self.terminal.info(&format!("still starting:{}", pending.unwrap_or_default()));
                }
                status = self.statuses.next::<AppStatus>() => {
                    let Some(status) = status? else { return Ok(self.report_gone()) };
                    if status.state == AppState::Run && self.is_stale(&status) {
                        continue;
                    }
                    self.show(&status).await?;
                    if status.state == AppState::Remove {
                        // Check this first, because a removed app would also count as settled.
                        return Ok(self.report_gone());
                    }
                    self.check_rollouts(&status).await?;
                    let has_rollout = status.services.iter().any(is_advancing);
                    deadline.set_suspended(has_rollout);
                    pending_shown |= has_rollout;
                    if self.report_pause(&status, |_| true) {
                        return Ok(WaitOutcome::Paused);
                    }
                    if is_up_to_date(&status) {
                        self.display.finish(&status);
                        self.display.explain_remote_urls(&status);
                        self.print_warnings(&status).await?;
                        return Ok(WaitOutcome::Settled);
                    }
                    if let Some(service) = find_failing(&status, |name| !is_retryable_task(&status, name))
                    {
                        let message = format!("{}/{service} keeps failing", self.app);
                        return Err(self.unready_error(&status, &message, hint).await?.into());
                    }
                    if has_failed_reload(&status) {
                        let message = format!("{} failed to reload", self.app);
                        return Err(self.unready_error(&status, &message, hint).await?.into());
                    }
                    for task in retrying_tasks(&status) {
                        if failing.insert(task.to_owned()) {
                            self.display.info(&format!(
                                "{}/{task} has failed; retrying for up to {deadline}, in case it \
                                 needs a database that is slow to start; Ctrl-C stops waiting, \
                                 and `synod down` stops the app",
                                self.app
                            ));
                        }
                    }
                    last_status = Some(status);
                }
                waited = deadline.elapsed() => {
                    let message = format!("{} is not ready after {waited}", self.app);
                    let has_rollout = last_status.iter().flat_map(|it| &it.services).any(is_advancing);
                    let hint = if has_rollout { rollouts::TIMEOUT_HINT } else { hint };
                    let message = match &last_status {
                        Some(status) => self.unready_error(status, &message, hint).await?.message,
                        None => message,
                    };
                    return Err(Failure::new(FailureKind::TimedOut, message).into());
                }
                // Polled last, so that continuous log output cannot starve the other branches.
                event = self.events.next() => self.handle_event(event?),
            }
        }
    }

    /// Displays the app until Ctrl-C, or until another command stops it.
    pub(crate) async fn wait_until_interrupted(
        &mut self,
        interrupts: &mut Interrupts,
    ) -> Result<WaitOutcome> {
        let mut ready_printed = false;
        loop {
            match self.watch_until_interrupted(interrupts, &mut ready_printed).await {
                Err(error) => {
                    if let Some(outcome) = self.reconnect(error, interrupts).await? {
                        return Ok(outcome);
                    }
                }
                outcome => return outcome,
            }
        }
    }

    /// Watches one connection. `ready_printed` persists across reconnects.
    async fn watch_until_interrupted(
        &mut self,
        interrupts: &mut Interrupts,
        ready_printed: &mut bool,
    ) -> Result<WaitOutcome> {
        let mut was_failing = false;
        loop {
            tokio::select! {
                biased;
                () = interrupts.next() => {
                    // The shutdown draws its own table.
                    self.display.clear();
                    return Ok(WaitOutcome::Interrupted);
                }
                status = self.statuses.next::<AppStatus>() => {
                    let Some(status) = status? else { return Ok(self.report_gone()) };
                    if status.state == AppState::Run && self.is_stale(&status) {
                        continue;
                    }
                    self.show(&status).await?;
                    if let Err(failure) = self.check_rollouts(&status).await {
                        self.display.info(&failure.message);
                    }
                    let is_failing = has_failed_reload(&status);
                    if !std::mem::replace(&mut was_failing, is_failing) && is_failing {
                        let pending = format_pending(&status, |_| true);
                        self.display.info(&format!("{} failed to reload:{pending}", self.app));
                    }
                    let is_ready = is_up_to_date(&status) && status.state == AppState::Run;
                    if is_ready && !std::mem::replace(ready_printed, true) {
                        if !self.display.redraws() {
                            self.display.finish(&status);
                        }
                        self.display.explain_remote_urls(&status);
                        let effect = if self.is_cluster { "leaves it running" } else { "stops it" };
                        self.display.info(&format!("{} is ready; Ctrl-C {effect}", self.app));
                        self.print_warnings(&status).await?;
                    }
                }
                event = self.events.next() => self.handle_event(event?),
            }
        }
    }

    /// Fails if another command has started the app since it was stopped. Queries the daemon,
    /// because the watch may lag and coalesces changes. Succeeds if the daemon does not respond.
    pub(crate) async fn ensure_not_restarted(&self) -> Result<()> {
        match tokio::time::timeout(SHORT_DAEMON_TIMEOUT, self.client.app(&self.app).show()).await {
            Ok(Ok(status)) if status.state == AppState::Run => {
                let message = format!("{} was started again by another command", self.app);
                Err(Failure::new(FailureKind::Conflict, message).into())
            }
            _ => Ok(()),
        }
    }

    /// Displays a stopping app until it is gone or the deadline passes.
    pub(crate) async fn wait_until_gone(
        &mut self,
        deadline: Option<CommandDeadline>,
    ) -> Result<()> {
        let timeout = elapsed(deadline);
        tokio::pin!(timeout);
        let mut last_status: Option<AppStatus> = None;
        loop {
            tokio::select! {
                biased;
                status = self.statuses.next::<AppStatus>() => {
                    let Some(status) = status? else { break };
                    self.display.update(&status);
                    if status.state == AppState::Run {
                        self.ensure_not_restarted().await?;
                    }
                    last_status = Some(status);
                }
                waited = &mut timeout => {
                    let message = format!("{} is not down after {waited}", self.app);
                    let pending = last_status.as_ref().map(|status| format_pending(status, |_| true));
                    return Err(timeout_error(&message, &pending.unwrap_or_default()).into());
                }
                event = self.events.next() => self.handle_event(event?),
            }
        }
        self.display.clear();
        Ok(())
    }

    /// Waits until `services` reach `goal`. Fails if another command overrides it.
    pub(crate) async fn wait_for_goal(
        &mut self,
        goal: ServiceGoal,
        services: &[String],
        interrupts: &mut Interrupts,
        mut deadline: CommandDeadline,
    ) -> Result<WaitOutcome> {
        let mut pending_shown = false;
        let notice_timer = tokio::time::sleep(WAIT_NOTICE_DELAY);
        tokio::pin!(notice_timer);
        let is_selected = |name: &str| services.iter().any(|service| service == name);
        let mut last_status: Option<AppStatus> = None;
        loop {
            tokio::select! {
                biased;
                () = interrupts.next() => return Ok(WaitOutcome::Interrupted),
                () = &mut notice_timer, if !pending_shown => {
                    pending_shown = true;
                    let pending = last_status.as_ref().map(|status| format_pending(status, is_selected));
                    self.terminal.info(&format!("still waiting:{}", pending.unwrap_or_default()));
                }
                status = self.statuses.next::<AppStatus>() => {
                    let Some(status) = status? else { return Ok(self.report_gone()) };
                    let is_reached = goal.is_reached(&status, services, &self.old_instances)?;
                    if goal == ServiceGoal::Replaced
                        && self.check_restart(&status, services, &mut deadline).await?
                    {
                        return Ok(WaitOutcome::Paused);
                    }
                    if is_reached {
                        return Ok(WaitOutcome::Settled);
                    }
                    if goal == ServiceGoal::Replaced
                        && let Some(service) = find_failing(&status, is_selected)
                            .or_else(|| find_failing_dependency(&status, services))
                    {
                        let message = format!("{}/{service} keeps failing", self.app);
                        return Err(self.unready_error(&status, &message, IN_PROGRESS_HINT).await?.into());
                    }
                    last_status = Some(status);
                }
                waited = deadline.elapsed() => {
                    let names = services.join(", ");
                    let verb = match goal {
                        ServiceGoal::Replaced => "been replaced",
                        ServiceGoal::Stopped => "stopped",
                    };
                    let message = format!("{}: {names} has not {verb} after {waited}", self.app);
                    let pending = last_status.as_ref().map(|status| format_pending(status, is_selected));
                    return Err(timeout_error(&message, &pending.unwrap_or_default()).into());
                }
            }
        }
    }

    /// Prints a message above the table.
    pub(crate) fn info(&mut self, text: &str) {
        self.display.info(text);
    }

    /// Prints problems that remain although all services are ready.
    async fn print_warnings(&mut self, status: &AppStatus) -> Result<()> {
        for service in &status.services {
            let outage = service.external.as_ref().and(service.summary.reason.as_ref());
            for text in service.unenforced_limits().into_iter().chain(outage) {
                self.display.info(&format!(
                    "warning: {}: {}",
                    service.name,
                    printable(text, false)
                ));
            }
        }
        let health = self.client.show_health();
        let (health, stalled) = tokio::join!(health, summaries(&self.client, &self.app));
        for rejected in &health?.rejected {
            self.display.info(&rejected.warning());
        }
        for line in stalled {
            self.display.info(&line);
        }
        Ok(())
    }

    fn report_gone(&mut self) -> WaitOutcome {
        self.display.clear();
        self.terminal.info(&format!("{} was taken down", self.app));
        WaitOutcome::Gone
    }

    async fn show(&mut self, status: &AppStatus) -> Result<()> {
        self.print_failures(status).await?;
        self.display.update(status);
        Ok(())
    }

    /// Prints the last log lines of unready services, and returns an error that lists the reasons.
    async fn unready_error(
        &mut self,
        status: &AppStatus,
        message: &str,
        hint: &str,
    ) -> Result<Failure> {
        let pending_services = PendingServices::from_status(status);
        for (service, _) in &pending_services.services {
            let listed = status.services.iter().find(|listed| listed.name == *service);
            let reports = listed.map_or(&[][..], |listed| &listed.instances);
            if reports.iter().any(|report| self.reported_failures.contains(&report.instance.id)) {
                continue;
            }
            // Prefer the instance that failed most often. The logs of one that is merely starting
            // do not explain the failure.
            let worst =
                reports.iter().max_by_key(|report| (report.instance.failures, is_unready(report)));
            if let Some(report) = worst.filter(|report| is_unready(report)) {
                self.print_instance_tail(report).await?;
            }
        }
        let pending = format_pending(status, |_| true);
        Ok(Failure::new(FailureKind::Failed, format!("{message}:{pending}\n{hint} [SYN-0008]")))
    }
}

impl ServiceGoal {
    /// Returns whether all `services` have reached the goal. Fails if another command has
    /// overridden it.
    fn is_reached(
        self,
        status: &AppStatus,
        services: &[String],
        old_instances: &BTreeSet<String>,
    ) -> Result<bool> {
        let mut all_reached = true;
        for name in services {
            let service = status.services.iter().find(|service| service.name == *name);
            let (desired, instances) = service.map_or((JobState::Remove, 0), |service| {
                (service.desired, service.instances.len())
            });
            let overridden = match self {
                Self::Replaced if desired != JobState::Run => Some("stopped"),
                Self::Stopped if desired == JobState::Run => Some("started again"),
                Self::Replaced | Self::Stopped => None,
            };
            if let Some(action) = overridden {
                let message = format!("{}/{name} was {action} by another command", status.app);
                return Err(Failure::new(FailureKind::Conflict, message).into());
            }
            all_reached &= match (self, service) {
                (Self::Stopped, _) => instances == 0,
                (Self::Replaced, Some(service))
                    if service.external.is_some() || service.schedule.is_some() =>
                {
                    true
                }
                (Self::Replaced, Some(service)) if open_rollout(service).is_some() => {
                    !is_advancing(service)
                        && service.summary.ready == service.summary.desired
                        && service
                            .instances
                            .iter()
                            .all(|it| !old_instances.contains(&it.instance.id))
                }
                (Self::Replaced, Some(service)) => {
                    let state = service.summary.state;
                    let serving =
                        service.serving_instances().filter(|it| it.instance.run.is_none());
                    matches!(state, ServiceState::Done | ServiceState::Ready)
                        && u32::try_from(serving.count())
                            .is_ok_and(|serving| serving == service.summary.desired)
                }
                (Self::Replaced, None) => false,
            };
        }
        Ok(all_reached)
    }
}

/// Returns whether every service has settled and has reloaded its files.
fn is_up_to_date(status: &AppStatus) -> bool {
    status.is_settled() && pending_reloads(status).next().is_none()
}

fn has_failed_reload(status: &AppStatus) -> bool {
    status.services.iter().any(|service| service.failed_reload().is_some())
}

/// Returns each service whose files are not reloaded yet, with the reason.
fn pending_reloads(status: &AppStatus) -> impl Iterator<Item = (String, String)> {
    status.services.iter().filter_map(|service| {
        let first = service.reloading_instances().next()?;
        let (id, reason) = service.failed_reload().unwrap_or((&first.id, "reloading"));
        Some((service.name.clone(), format!("{id}: {reason}")))
    })
}

const IN_PROGRESS_HINT: &str = "the operation continues; `synod ps` shows its progress";

/// Returns the error for a wait that timed out while the operation continues.
fn timeout_error(message: &str, pending: &str) -> Failure {
    Failure::new(FailureKind::TimedOut, format!("{message}:{pending}\n{IN_PROGRESS_HINT}"))
}

/// Lists the services that have not settled, one per line with the reason. Includes services with
/// an old instance that is still stopping.
fn format_pending(status: &AppStatus, is_selected: impl Fn(&str) -> bool) -> String {
    let mut pending = PendingServices::from_status(status).services;
    pending.extend(pending_reloads(status));
    let stopping = status.services.iter().flat_map(|service| {
        let stopping = service.instances.iter().map(|report| &report.instance);
        let stopping = stopping.filter(|instance| instance.desired == Desired::Stop);
        stopping.map(|instance| (service.name.clone(), format!("{} is stopping", instance.id)))
    });
    let is_listed = |name: &str| pending.iter().any(|(service, _)| service == name);
    let stopping: Vec<_> = stopping.filter(|(service, _)| !is_listed(service)).collect();
    pending.extend(stopping);
    pending.retain(|(service, _)| is_selected(service));
    let others = pending.len().saturating_sub(LISTED_MAX);
    let lines = pending.iter().take(LISTED_MAX);
    let mut text: String = lines
        .map(|(service, reason)| format!("\n  {service}: {}", printable(reason, false)))
        .collect();
    if others > 0 {
        text.push_str(&format!("\n  and {others} more, which `synod ps` shows"));
    }
    text
}

/// Completes at the deadline, if any, and returns the timeout as text.
async fn elapsed(deadline: Option<CommandDeadline>) -> String {
    match deadline {
        Some(deadline) => deadline.elapsed().await,
        None => std::future::pending().await,
    }
}

/// Returns whether the instance has started but is not ready.
fn is_unready(report: &InstanceReport) -> bool {
    report.status.as_ref().is_some_and(|status| status.started_ms.is_some() && !status.ready)
}

/// Returns a selected service that has failed too often to keep waiting for it.
fn find_failing(status: &AppStatus, is_selected: impl Fn(&str) -> bool) -> Option<&str> {
    let failing = status
        .services
        .iter()
        .find(|service| is_selected(&service.name) && service.keeps_failing());
    failing.map(|service| service.name.as_str())
}

/// Like [`find_failing`], among the dependencies that block a new instance of `services`.
fn find_failing_dependency<'a>(status: &'a AppStatus, services: &[String]) -> Option<&'a str> {
    let is_waiting = |name: &&String| {
        let listed = status.services.iter().find(|service| service.name == **name);
        listed.is_some_and(|service| service.instances.iter().any(|report| report.status.is_none()))
    };
    services.iter().filter(is_waiting).find_map(|name| {
        let needed = transitive_needs(status, name);
        find_failing(status, |name| needed.contains(name))
    })
}

/// Returns the tasks that have failed and will be retried.
fn retrying_tasks(status: &AppStatus) -> impl Iterator<Item = &str> {
    let has_failed = |report: &InstanceReport| {
        let last_exit = report.status.as_ref().and_then(|status| status.exit.as_ref());
        let is_ready = report.status.as_ref().is_some_and(|status| status.ready);
        !is_ready && (report.instance.failures > 0 || last_exit.is_some_and(|exit| exit.failure))
    };
    let failed = status.services.iter().filter(move |service| {
        service.instances.iter().any(has_failed) && is_retryable_task(status, &service.name)
    });
    failed.map(|service| service.name.as_str())
}

/// Returns whether `name` is a task that has retries left and whose program can start. Many tasks
/// fail until their database is ready.
fn is_retryable_task(status: &AppStatus, name: &str) -> bool {
    let Some(service) = status.services.iter().find(|service| service.name == name) else {
        return false;
    };
    let is_permanent = |report: &InstanceReport| {
        let Instance { not_before_ms, previous_exit, .. } = &report.instance;
        let cause = previous_exit.as_ref().map(|exit| &exit.cause);
        *not_before_ms == NEVER_MS || matches!(cause, Some(ExitCause::StartFailed(_)))
    };
    service.kind == Kind::Task && !service.instances.iter().any(is_permanent)
}
