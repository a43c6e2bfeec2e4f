//! Watching an app until it is where it should get.

mod display_events;
mod failure_logs;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Result;
use jiff::Timestamp;
use synod_agent::offline;
use synod_cli_session::log_lines;
use synod_client::{AdminClient, JsonLineStream};
use synod_correlate::printable;
use synod_daemon::launch::SHORT_DAEMON_TIMEOUT;
use synod_datadir::DataDir;
use synod_diagnose::stalled::stalled;
use synod_jobs::{AppState, AppStatus, InstanceReport};
use synod_operation::{Failure, FailureKind, Interrupts, kind_of};
use synod_placement::{Desired, ExitCause, Instance, JobState, NEVER_MS, Phase, ServiceState};
use synod_spec::Kind;
use synod_term::Terminal;

use crate::deadline::CommandDeadline;
use crate::needs::transitive_needs;
use crate::view::{LiveDisplay, PendingServices};
use display_events::{DisplayEvent, DisplayEvents};

/// How many services are named that are waited for.
const LISTED_MAX: usize = 20;

/// After so many failures in a row, waiting for a service is given up.
const FAILURES_MAX: u32 = 3;

/// A wait this long is explained.
const SLOW_WAIT: Duration = Duration::from_secs(3);

/// The same for a start, which takes longer.
const SLOW_START: Duration = Duration::from_secs(5);

/// How long a daemon that restarts, or is started anew, is waited for.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// How long it may take to answer, and how often to ask.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitOutcome {
    /// The app was taken down by someone else.
    Gone,
    /// The user wants to end it.
    Interrupted,
    /// Every service is ready, done, or stopped as asked.
    Settled,
}

/// What a command wants of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServiceGoal {
    /// All its instances are new ones, and ready.
    Replaced,
    /// It has no instances.
    Stopped,
}

/// One app on the screen.
pub(crate) struct AppWatcher {
    app: String,
    client: AdminClient,
    display: LiveDisplay,
    statuses: JsonLineStream,
    events: DisplayEvents,
    /// Failed instances whose last lines were shown.
    reported_failures: BTreeSet<String>,
    /// Instances of which is known whether the run before them was shown.
    checked_replacements: BTreeSet<String>,
    /// Instances that were asked to end.
    stopping: BTreeSet<String>,
    /// By service, the last lines that were shown. One that fails again for the same reason says the same.
    printed_tails: BTreeMap<String, Vec<String>>,
    terminal: Terminal,
    /// Where the processes of ready instances are looked up.
    data_dir: Option<DataDir>,
}

impl AppWatcher {
    pub(crate) async fn open(client: &AdminClient, app: &str, terminal: Terminal) -> Result<Self> {
        let health = client.show_health().await?;
        let statuses = client.app(app).watch().await?;
        Ok(Self {
            app: app.to_owned(),
            client: client.clone(),
            display: LiveDisplay::new(terminal, health.info.gateway_port),
            statuses,
            events: DisplayEvents::new()?,
            reported_failures: BTreeSet::new(),
            checked_replacements: BTreeSet::new(),
            stopping: BTreeSet::new(),
            printed_tails: BTreeMap::new(),
            terminal,
            data_dir: None,
        })
    }

    /// Believes no status that calls an instance of this directory ready whose process has ended.
    pub(crate) fn with_process_check(self, data_dir: &DataDir) -> Self {
        Self { data_dir: Some(data_dir.clone()), ..self }
    }

    /// Whether the store has yet to hear of an end. That takes long after the store was away, and a newer status
    /// follows.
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

    /// Also shows what services print from then on, a line each, below what is said of the app.
    pub(crate) async fn follow_logs(&mut self, since: Timestamp) -> Result<()> {
        self.events.follow_logs(&self.client, &self.app, since).await?;
        self.display.disable_redraw();
        Ok(())
    }

    /// Asks anew how the app stands, as where another daemon runs now. What was said of it stays said.
    pub(crate) async fn reopen(&mut self) -> Result<()> {
        let health = self.client.show_health().await?;
        self.statuses = self.client.app(&self.app).watch().await?;
        self.display.set_gateway_port(health.info.gateway_port);
        if self.events.has_logs() {
            self.events.follow_logs(&self.client, &self.app, Timestamp::UNIX_EPOCH).await?;
        }
        Ok(())
    }

    /// Waits for the next daemon after `error`, which says that there is none: it takes up what runs. Returns
    /// what the wait came to if that was not a daemon.
    async fn reconnect(
        &mut self,
        error: anyhow::Error,
        interrupts: &mut Interrupts,
    ) -> Result<Option<WaitOutcome>> {
        if kind_of(&error) != FailureKind::Unreachable {
            return Err(error);
        }
        self.display.clear();
        let (app, wait) = (self.app.clone(), humantime::format_duration(RECONNECT_TIMEOUT));
        self.terminal.info(&format!(
            "the daemon has ended, and {app} runs on; waiting {wait} for the next one, which `synod up` starts"
        ));
        let reopened = async {
            loop {
                match tokio::time::timeout(RESPONSE_TIMEOUT, self.reopen()).await {
                    Ok(Err(error)) if kind_of(&error) == FailureKind::Unreachable => {}
                    Ok(reopened) => return reopened,
                    Err(_) => {}
                }
                tokio::time::sleep(RECONNECT_INTERVAL).await;
            }
        };
        let reopened = tokio::select! {
            biased;
            () = interrupts.next() => return Ok(Some(WaitOutcome::Interrupted)),
            reopened = reopened => reopened,
            () = tokio::time::sleep(RECONNECT_TIMEOUT) => {
                let message = format!(
                    "no daemon has come for {wait}; {app} runs on: `synod up` shows it again, and `synod down` \
                     stops it [SYN-0005]"
                );
                return Err(Failure::new(FailureKind::Unreachable, message).into());
            }
        };
        match reopened {
            Ok(()) => {
                self.terminal.info(&format!("the next daemon runs, and has taken up {app}"));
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

    /// Waits until every service is where it should get.
    ///
    /// `left` is what is said, where they do not get there, of what runs.
    pub(crate) async fn wait_until_settled(
        &mut self,
        interrupts: &mut Interrupts,
        timeout: Duration,
        hint: &str,
    ) -> Result<WaitOutcome> {
        let timeout = CommandDeadline::new(timeout);
        loop {
            match self.watch_until_settled(interrupts, timeout, hint).await {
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
        deadline: CommandDeadline,
        hint: &str,
    ) -> Result<WaitOutcome> {
        let timeout = deadline.elapsed();
        tokio::pin!(timeout);
        let slow_timer = tokio::time::sleep(SLOW_START);
        tokio::pin!(slow_timer);
        let mut is_explained = self.display.redraws();
        let mut last_status: Option<AppStatus> = None;
        let mut failing = BTreeSet::new();
        loop {
            tokio::select! {
                biased;
                () = interrupts.next() => return Ok(WaitOutcome::Interrupted),
                () = &mut slow_timer, if !is_explained => {
                    is_explained = true;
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
                        // Its services would count as stopped as asked.
                        return Ok(self.report_gone());
                    }
                    if status.is_settled() {
                        self.display.finish(&status);
                        self.print_warnings().await?;
                        return Ok(WaitOutcome::Settled);
                    }
                    if let Some(service) = find_failing(&status, |name| !is_retryable_task(&status, name))
                    {
                        let message = format!("{}/{service} keeps failing", self.app);
                        return Err(self.unready_error(&status, &message, hint).await?.into());
                    }
                    for task in retrying_tasks(&status) {
                        if failing.insert(task.to_owned()) {
                            self.display.info(&format!(
                                "{}/{task} has failed; it is tried again and waited for, up to {deadline} in all, \
                                 since a task may need a database that takes its time; Ctrl-C stops waiting, and \
                                 `synod down` ends it",
                                self.app
                            ));
                        }
                    }
                    last_status = Some(status);
                }
                waited = &mut timeout => {
                    let message = format!("{} is not ready after {waited}", self.app);
                    let message = match &last_status {
                        Some(status) => self.unready_error(status, &message, hint).await?.message,
                        None => message,
                    };
                    return Err(Failure::new(FailureKind::TimedOut, message).into());
                }
                // The last, since a service may print without a pause.
                event = self.events.next() => self.handle_event(event?),
            }
        }
    }

    /// Shows the app until the user ends it, here or elsewhere.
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

    /// `is_told` is whether the app was said to be ready.
    async fn watch_until_interrupted(
        &mut self,
        interrupts: &mut Interrupts,
        ready_printed: &mut bool,
    ) -> Result<WaitOutcome> {
        loop {
            tokio::select! {
                biased;
                () = interrupts.next() => {
                    // What comes next has a table of its own.
                    self.display.clear();
                    return Ok(WaitOutcome::Interrupted);
                }
                status = self.statuses.next::<AppStatus>() => {
                    let Some(status) = status? else { return Ok(self.report_gone()) };
                    if status.state == AppState::Run && self.is_stale(&status) {
                        continue;
                    }
                    self.show(&status).await?;
                    let is_ready = status.is_settled() && status.state == AppState::Run;
                    if is_ready && !std::mem::replace(ready_printed, true) {
                        if !self.display.redraws() {
                            self.display.finish(&status);
                        }
                        self.display.info(&format!("{} is ready; Ctrl-C stops it", self.app));
                        self.print_warnings().await?;
                    }
                }
                event = self.events.next() => self.handle_event(event?),
            }
        }
    }

    /// Fails if another command has started the app since it was taken down. The watch can't tell: it may lag, and
    /// it shows quick changes as one. A daemon that does not answer is no proof of a start.
    pub(crate) async fn ensure_not_restarted(&self) -> Result<()> {
        match tokio::time::timeout(SHORT_DAEMON_TIMEOUT, self.client.app(&self.app).show()).await {
            Ok(Ok(status)) if status.state == AppState::Run => {
                let message = format!("{} was started again by another command", self.app);
                Err(Failure::new(FailureKind::Conflict, message).into())
            }
            _ => Ok(()),
        }
    }

    /// Shows an app that was taken down until nothing of it is left, or for as long as the patience lasts.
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

    /// Waits until services are as a command wants them, or another command wants otherwise.
    pub(crate) async fn wait_for_goal(
        &mut self,
        goal: ServiceGoal,
        services: &[String],
        interrupts: &mut Interrupts,
        deadline: CommandDeadline,
    ) -> Result<WaitOutcome> {
        let timeout = deadline.elapsed();
        tokio::pin!(timeout);
        let mut is_explained = false;
        let slow_timer = tokio::time::sleep(SLOW_WAIT);
        tokio::pin!(slow_timer);
        let is_selected = |name: &str| services.iter().any(|service| service == name);
        let mut last_status: Option<AppStatus> = None;
        loop {
            tokio::select! {
                biased;
                () = interrupts.next() => return Ok(WaitOutcome::Interrupted),
                () = &mut slow_timer, if !is_explained => {
                    is_explained = true;
                    let pending = last_status.as_ref().map(|status| format_pending(status, is_selected));
                    self.terminal.info(&format!("still waiting:{}", pending.unwrap_or_default()));
                }
                status = self.statuses.next::<AppStatus>() => {
                    let Some(status) = status? else { return Ok(self.report_gone()) };
                    if goal.is_reached(&status, services)? {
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
                waited = &mut timeout => {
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

    /// Says something above the table.
    pub(crate) fn info(&mut self, text: &str) {
        self.display.info(text);
    }

    /// Says what is wrong although all services are ready.
    async fn print_warnings(&mut self) -> Result<()> {
        let health = self.client.show_health();
        let (health, stalled) = tokio::join!(health, stalled(&self.client, &self.app));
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

    /// Says of each service that is not ready why, with its last lines.
    async fn unready_error(
        &mut self,
        status: &AppStatus,
        message: &str,
        hint: &str,
    ) -> Result<Failure> {
        let tally = PendingServices::from_status(status);
        for (service, _) in &tally.services {
            let listed = status.services.iter().find(|listed| listed.name == *service);
            let reports = listed.map_or(&[][..], |listed| &listed.instances);
            if reports.iter().any(|report| self.reported_failures.contains(&report.instance.id)) {
                continue;
            }
            // One that is merely starting can't say why another fails, whose lines were shown when it did.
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
    /// Whether all the services are there; an error when another command has called them off.
    fn is_reached(self, status: &AppStatus, services: &[String]) -> Result<bool> {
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
                (Self::Replaced, Some(service)) => {
                    let state = service.summary.state;
                    matches!(state, ServiceState::Done | ServiceState::Ready)
                        && u32::try_from(service.serving().count())
                            .is_ok_and(|serving| serving == service.summary.desired)
                }
                (Self::Replaced, None) => false,
            };
        }
        Ok(all_reached)
    }
}

const IN_PROGRESS_HINT: &str = "it goes on; `synod ps` shows how far it is";

/// A command that waited as long as it was to, while what it began goes on.
fn timeout_error(message: &str, pending: &str) -> Failure {
    Failure::new(FailureKind::TimedOut, format!("{message}:{pending}\n{IN_PROGRESS_HINT}"))
}

/// Those services that are not where they should get, a line each, and why. Some are but for an earlier instance
/// that ends.
fn format_pending(status: &AppStatus, is_selected: impl Fn(&str) -> bool) -> String {
    let mut pending = PendingServices::from_status(status).services;
    let stopping = status.services.iter().flat_map(|service| {
        let stopping = service.instances.iter().map(|report| &report.instance);
        let stopping = stopping.filter(|instance| instance.desired == Desired::Stop);
        stopping.map(|instance| (service.name.clone(), format!("{} ends", instance.id)))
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

/// Completes after `patience`, with it in words.
async fn elapsed(deadline: Option<CommandDeadline>) -> String {
    match deadline {
        Some(deadline) => deadline.elapsed().await,
        None => std::future::pending().await,
    }
}

/// Whether it was started and is not where it should get.
fn is_unready(report: &InstanceReport) -> bool {
    report.status.as_ref().is_some_and(|status| status.started_ms.is_some() && !status.ready)
}

/// One of the services that are meant that failed so often that waiting is no use.
fn find_failing(status: &AppStatus, is_selected: impl Fn(&str) -> bool) -> Option<&str> {
    let failing = status.services.iter().find(|service| {
        is_selected(&service.name)
            && service.instances.iter().any(|report| {
                let Instance { failures, not_before_ms, .. } = report.instance;
                // Beside one that serves, it is the new version that is judged.
                let is_replacement =
                    report.status.is_none() && report.instance.version == service.version;
                let has_failed = match service.summary.state {
                    ServiceState::Failed => true,
                    ServiceState::Degraded | ServiceState::Updating => is_replacement,
                    _ => false,
                };
                has_failed && (failures >= FAILURES_MAX || not_before_ms == NEVER_MS)
            })
    });
    failing.map(|service| service.name.as_str())
}

/// The same of what one of the services waits for, before its new instance can start.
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

/// The tasks that have failed and are tried again.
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

/// Whether it is a task that may just wait for a database, as many do by failing: one that has not been given up,
/// and whose program is there.
fn is_retryable_task(status: &AppStatus, name: &str) -> bool {
    let Some(service) = status.services.iter().find(|service| service.name == name) else {
        return false;
    };
    let is_permanent = |report: &InstanceReport| {
        let Instance { not_before_ms, previous_exit: previous, .. } = &report.instance;
        let cause = previous.as_ref().map(|exit| &exit.cause);
        *not_before_ms == NEVER_MS || matches!(cause, Some(ExitCause::StartFailed(_)))
    };
    service.kind == Kind::Task && !service.instances.iter().any(is_permanent)
}
