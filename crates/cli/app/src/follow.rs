//! Watching an app until it is where it should get.

mod beside;
mod last_lines;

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

use crate::needs::needed;
use crate::patience::Patience;
use crate::view::{Live, Tally};
use beside::{Beside, News};

/// How many services are named that are waited for.
const OPEN_MAX: usize = 20;

/// After so many failures in a row, waiting for a service is given up.
const FAILURES_TO_GIVE_UP: u32 = 3;

/// A wait this long is explained.
const LONG: Duration = Duration::from_secs(3);

/// The same for a start, which takes longer.
const LONG_START: Duration = Duration::from_secs(5);

/// How long a daemon that restarts, or is started anew, is waited for.
const NEXT_DAEMON_MAX: Duration = Duration::from_secs(30);

/// How long it may take to answer, and how often to ask.
const ANSWER_MAX: Duration = Duration::from_secs(5);
const LOOK: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reached {
    /// The app was taken down by someone else.
    Gone,
    /// The user wants to end it.
    Interrupted,
    /// Every service is ready, done, or stopped as asked.
    Settled,
}

/// What a command wants of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// All its instances are new ones, and ready.
    Replaced,
    /// It has no instances.
    Stopped,
}

/// One app on the screen.
pub(crate) struct Follow {
    app: String,
    client: AdminClient,
    live: Live,
    lines: JsonLineStream,
    beside: Beside,
    /// Failed instances whose last lines were shown.
    shown: BTreeSet<String>,
    /// Instances of which is known whether the run before them was shown.
    looked: BTreeSet<String>,
    /// Instances that were asked to end.
    ending: BTreeSet<String>,
    /// By service, the last lines that were shown. One that fails again for the same reason says the same.
    told: BTreeMap<String, Vec<String>>,
    terminal: Terminal,
    /// Where the processes of ready instances are looked up.
    data_dir: Option<DataDir>,
}

impl Follow {
    pub(crate) async fn open(client: &AdminClient, app: &str, terminal: Terminal) -> Result<Self> {
        let health = client.show_health().await?;
        let lines = client.app(app).watch().await?;
        Ok(Self {
            app: app.to_owned(),
            client: client.clone(),
            live: Live::new(terminal, health.info.gateway_port),
            lines,
            beside: Beside::new()?,
            shown: BTreeSet::new(),
            looked: BTreeSet::new(),
            ending: BTreeSet::new(),
            told: BTreeMap::new(),
            terminal,
            data_dir: None,
        })
    }

    /// Believes no status that calls an instance of this directory ready whose process has ended.
    pub(crate) fn checking_processes(self, data_dir: &DataDir) -> Self {
        Self { data_dir: Some(data_dir.clone()), ..self }
    }

    /// Whether the store has yet to hear of an end. That takes long after the store was away, and a newer status
    /// follows.
    fn is_outdated(&self, status: &AppStatus) -> bool {
        let Some(data_dir) = self.data_dir.as_ref().filter(|_| status.is_settled()) else {
            return false;
        };
        let reports = status.services.iter().flat_map(|service| &service.instances);
        let wanted = reports.filter(|report| report.instance.desired == Desired::Run);
        wanted.filter_map(|report| report.status.as_ref()).any(|told| {
            let is_ready = told.ready && told.phase == Phase::Running;
            is_ready && offline::has_exited(data_dir.path(), &self.app, &told.id)
        })
    }

    /// Also shows what services print from then on, a line each, below what is said of the app.
    pub(crate) async fn show_logs(&mut self, since: Timestamp) -> Result<()> {
        self.beside.show_logs(&self.client, &self.app, since).await?;
        self.live.scroll();
        Ok(())
    }

    /// Asks anew how the app stands, as where another daemon runs now. What was said of it stays said.
    pub(crate) async fn renew(&mut self) -> Result<()> {
        let health = self.client.show_health().await?;
        self.lines = self.client.app(&self.app).watch().await?;
        self.live.set_gateway_port(health.info.gateway_port);
        if self.beside.has_logs() {
            self.beside.show_logs(&self.client, &self.app, Timestamp::UNIX_EPOCH).await?;
        }
        Ok(())
    }

    /// Waits for the next daemon after `error`, which says that there is none: it takes up what runs. Returns
    /// what the wait came to if that was not a daemon.
    async fn reconnect(
        &mut self,
        error: anyhow::Error,
        interrupts: &mut Interrupts,
    ) -> Result<Option<Reached>> {
        if kind_of(&error) != FailureKind::Unreachable {
            return Err(error);
        }
        self.live.clear();
        let (app, wait) = (self.app.clone(), humantime::format_duration(NEXT_DAEMON_MAX));
        self.terminal.say(&format!(
            "the daemon has ended, and {app} runs on; waiting {wait} for the next one, which `synod up` starts"
        ));
        let renewed = async {
            loop {
                match tokio::time::timeout(ANSWER_MAX, self.renew()).await {
                    Ok(Err(error)) if kind_of(&error) == FailureKind::Unreachable => {}
                    Ok(renewed) => return renewed,
                    Err(_) => {}
                }
                tokio::time::sleep(LOOK).await;
            }
        };
        let renewed = tokio::select! {
            biased;
            () = interrupts.next() => return Ok(Some(Reached::Interrupted)),
            renewed = renewed => renewed,
            () = tokio::time::sleep(NEXT_DAEMON_MAX) => {
                let message = format!(
                    "no daemon has come for {wait}; {app} runs on: `synod up` shows it again, and `synod down` \
                     stops it [SYN-0005]"
                );
                return Err(Failure::new(FailureKind::Unreachable, message).into());
            }
        };
        match renewed {
            Ok(()) => {
                self.terminal.say(&format!("the next daemon runs, and has taken up {app}"));
                Ok(None)
            }
            Err(error) if kind_of(&error) == FailureKind::NotFound => Ok(Some(self.gone())),
            Err(error) => Err(error),
        }
    }

    fn on_news(&mut self, news: News) {
        match news {
            News::Printed(line) => {
                if let Some(text) = log_lines::shown(&line, &self.terminal) {
                    self.live.say(&text);
                }
            }
            News::Resized => self.live.resize(),
        }
    }

    /// Waits until every service is where it should get.
    ///
    /// `left` is what is said, where they do not get there, of what runs.
    pub(crate) async fn until_settled(
        &mut self,
        interrupts: &mut Interrupts,
        patience: Duration,
        left: &str,
    ) -> Result<Reached> {
        let patience = Patience::new(patience);
        loop {
            match self.settle(interrupts, patience, left).await {
                Err(error) => {
                    if let Some(reached) = self.reconnect(error, interrupts).await? {
                        return Ok(reached);
                    }
                }
                reached => return reached,
            }
        }
    }

    async fn settle(
        &mut self,
        interrupts: &mut Interrupts,
        patience: Patience,
        left: &str,
    ) -> Result<Reached> {
        let give_up = patience.elapsed();
        tokio::pin!(give_up);
        let is_long = tokio::time::sleep(LONG_START);
        tokio::pin!(is_long);
        let mut is_explained = self.live.redraws();
        let mut last: Option<AppStatus> = None;
        let mut failing = BTreeSet::new();
        loop {
            tokio::select! {
                biased;
                () = interrupts.next() => return Ok(Reached::Interrupted),
                () = &mut is_long, if !is_explained => {
                    is_explained = true;
                    let open = last.as_ref().map(|status| open(status, |_| true));
                    self.terminal.say(&format!("still starting:{}", open.unwrap_or_default()));
                }
                status = self.lines.next::<AppStatus>() => {
                    let Some(status) = status? else { return Ok(self.gone()) };
                    if status.state == AppState::Run && self.is_outdated(&status) {
                        continue;
                    }
                    self.show(&status).await?;
                    if status.state == AppState::Remove {
                        // Its services would count as stopped as asked.
                        return Ok(self.gone());
                    }
                    if status.is_settled() {
                        self.live.finish(&status);
                        self.warn().await?;
                        return Ok(Reached::Settled);
                    }
                    if let Some(service) = hopeless(&status, |name| !is_patient(&status, name))
                    {
                        let message = format!("{}/{service} keeps failing", self.app);
                        return Err(self.unready(&status, &message, left).await?.into());
                    }
                    for task in failed_tasks(&status) {
                        if failing.insert(task.to_owned()) {
                            self.live.say(&format!(
                                "{}/{task} has failed; it is tried again and waited for, up to {patience} in all, \
                                 since a task may need a database that takes its time; Ctrl-C stops waiting, and \
                                 `synod down` ends it",
                                self.app
                            ));
                        }
                    }
                    last = Some(status);
                }
                waited = &mut give_up => {
                    let message = format!("{} is not ready after {waited}", self.app);
                    let message = match &last {
                        Some(status) => self.unready(status, &message, left).await?.message,
                        None => message,
                    };
                    return Err(Failure::new(FailureKind::TimedOut, message).into());
                }
                // The last, since a service may print without a pause.
                news = self.beside.next() => self.on_news(news?),
            }
        }
    }

    /// Shows the app until the user ends it, here or elsewhere.
    pub(crate) async fn until_interrupted(
        &mut self,
        interrupts: &mut Interrupts,
    ) -> Result<Reached> {
        let mut is_told = false;
        loop {
            match self.stay(interrupts, &mut is_told).await {
                Err(error) => {
                    if let Some(reached) = self.reconnect(error, interrupts).await? {
                        return Ok(reached);
                    }
                }
                reached => return reached,
            }
        }
    }

    /// `is_told` is whether the app was said to be ready.
    async fn stay(&mut self, interrupts: &mut Interrupts, is_told: &mut bool) -> Result<Reached> {
        loop {
            tokio::select! {
                biased;
                () = interrupts.next() => {
                    // What comes next has a table of its own.
                    self.live.clear();
                    return Ok(Reached::Interrupted);
                }
                status = self.lines.next::<AppStatus>() => {
                    let Some(status) = status? else { return Ok(self.gone()) };
                    if status.state == AppState::Run && self.is_outdated(&status) {
                        continue;
                    }
                    self.show(&status).await?;
                    let is_ready = status.is_settled() && status.state == AppState::Run;
                    if is_ready && !std::mem::replace(is_told, true) {
                        if !self.live.redraws() {
                            self.live.finish(&status);
                        }
                        self.live.say(&format!("{} is ready; Ctrl-C stops it", self.app));
                        self.warn().await?;
                    }
                }
                news = self.beside.next() => self.on_news(news?),
            }
        }
    }

    /// Fails if another command has started the app since it was taken down. The watch can't tell: it may lag, and
    /// it shows quick changes as one. A daemon that does not answer is no proof of a start.
    pub(crate) async fn expect_leaving(&self) -> Result<()> {
        match tokio::time::timeout(SHORT_DAEMON_TIMEOUT, self.client.app(&self.app).show()).await {
            Ok(Ok(status)) if status.state == AppState::Run => {
                let message = format!("{} was started again by another command", self.app);
                Err(Failure::new(FailureKind::Conflict, message).into())
            }
            _ => Ok(()),
        }
    }

    /// Shows an app that was taken down until nothing of it is left, or for as long as the patience lasts.
    pub(crate) async fn until_gone(&mut self, patience: Option<Patience>) -> Result<()> {
        let give_up = elapsed(patience);
        tokio::pin!(give_up);
        let mut last: Option<AppStatus> = None;
        loop {
            tokio::select! {
                biased;
                status = self.lines.next::<AppStatus>() => {
                    let Some(status) = status? else { break };
                    self.live.show(&status);
                    if status.state == AppState::Run {
                        self.expect_leaving().await?;
                    }
                    last = Some(status);
                }
                waited = &mut give_up => {
                    let message = format!("{} is not down after {waited}", self.app);
                    let open = last.as_ref().map(|status| open(status, |_| true));
                    return Err(goes_on(&message, &open.unwrap_or_default()).into());
                }
                news = self.beside.next() => self.on_news(news?),
            }
        }
        self.live.clear();
        Ok(())
    }

    /// Waits until services are as a command wants them, or another command wants otherwise.
    pub(crate) async fn until_done(
        &mut self,
        goal: Goal,
        services: &[String],
        interrupts: &mut Interrupts,
        patience: Patience,
    ) -> Result<Reached> {
        let give_up = patience.elapsed();
        tokio::pin!(give_up);
        let mut is_explained = false;
        let is_long = tokio::time::sleep(LONG);
        tokio::pin!(is_long);
        let is_meant = |name: &str| services.iter().any(|service| service == name);
        let mut last: Option<AppStatus> = None;
        loop {
            tokio::select! {
                biased;
                () = interrupts.next() => return Ok(Reached::Interrupted),
                () = &mut is_long, if !is_explained => {
                    is_explained = true;
                    let open = last.as_ref().map(|status| open(status, is_meant));
                    self.terminal.say(&format!("still waiting:{}", open.unwrap_or_default()));
                }
                status = self.lines.next::<AppStatus>() => {
                    let Some(status) = status? else { return Ok(self.gone()) };
                    if goal.is_reached(&status, services)? {
                        return Ok(Reached::Settled);
                    }
                    if goal == Goal::Replaced
                        && let Some(service) = hopeless(&status, is_meant)
                            .or_else(|| hopeless_need(&status, services))
                    {
                        let message = format!("{}/{service} keeps failing", self.app);
                        return Err(self.unready(&status, &message, GOES_ON).await?.into());
                    }
                    last = Some(status);
                }
                waited = &mut give_up => {
                    let names = services.join(", ");
                    let verb = match goal {
                        Goal::Replaced => "been replaced",
                        Goal::Stopped => "stopped",
                    };
                    let message = format!("{}: {names} has not {verb} after {waited}", self.app);
                    let open = last.as_ref().map(|status| open(status, is_meant));
                    return Err(goes_on(&message, &open.unwrap_or_default()).into());
                }
            }
        }
    }

    /// Says something above the table.
    pub(crate) fn say(&mut self, text: &str) {
        self.live.say(text);
    }

    /// Says what is wrong although all services are ready.
    async fn warn(&mut self) -> Result<()> {
        let health = self.client.show_health();
        let (health, stalled) = tokio::join!(health, stalled(&self.client, &self.app));
        for rejected in &health?.rejected {
            self.live.say(&rejected.warning());
        }
        for line in stalled {
            self.live.say(&line);
        }
        Ok(())
    }

    fn gone(&mut self) -> Reached {
        self.live.clear();
        self.terminal.say(&format!("{} was taken down", self.app));
        Reached::Gone
    }

    async fn show(&mut self, status: &AppStatus) -> Result<()> {
        self.show_failures(status).await?;
        self.live.show(status);
        Ok(())
    }

    /// Says of each service that is not ready why, with its last lines.
    async fn unready(&mut self, status: &AppStatus, message: &str, left: &str) -> Result<Failure> {
        let tally = Tally::of(status);
        for (service, _) in &tally.open {
            let listed = status.services.iter().find(|listed| listed.name == *service);
            let reports = listed.map_or(&[][..], |listed| &listed.instances);
            if reports.iter().any(|report| self.shown.contains(&report.instance.id)) {
                continue;
            }
            // One that is merely starting can't say why another fails, whose lines were shown when it did.
            let worst =
                reports.iter().max_by_key(|report| (report.instance.failures, is_unready(report)));
            if let Some(report) = worst.filter(|report| is_unready(report)) {
                self.show_last_lines(report).await?;
            }
        }
        let open = open(status, |_| true);
        Ok(Failure::new(FailureKind::Failed, format!("{message}:{open}\n{left} [SYN-0008]")))
    }
}

impl Goal {
    /// Whether all the services are there; an error when another command has called them off.
    fn is_reached(self, status: &AppStatus, services: &[String]) -> Result<bool> {
        let mut all = true;
        for name in services {
            let service = status.services.iter().find(|service| service.name == *name);
            let (desired, instances) = service.map_or((JobState::Remove, 0), |service| {
                (service.desired, service.instances.len())
            });
            let overruled = match self {
                Self::Replaced if desired != JobState::Run => Some("stopped"),
                Self::Stopped if desired == JobState::Run => Some("started again"),
                Self::Replaced | Self::Stopped => None,
            };
            if let Some(done) = overruled {
                let message = format!("{}/{name} was {done} by another command", status.app);
                return Err(Failure::new(FailureKind::Conflict, message).into());
            }
            all &= match (self, service) {
                (Self::Stopped, _) => instances == 0,
                (Self::Replaced, Some(service)) => {
                    let state = service.summary.state;
                    matches!(state, ServiceState::Done | ServiceState::Ready)
                        && u32::try_from(service.serving().count())
                            .is_ok_and(|there| there == service.summary.desired)
                }
                (Self::Replaced, None) => false,
            };
        }
        Ok(all)
    }
}

const GOES_ON: &str = "it goes on; `synod ps` shows how far it is";

/// A command that waited as long as it was to, while what it began goes on.
fn goes_on(message: &str, open: &str) -> Failure {
    Failure::new(FailureKind::TimedOut, format!("{message}:{open}\n{GOES_ON}"))
}

/// Those services that are not where they should get, a line each, and why. Some are but for an earlier instance
/// that ends.
fn open(status: &AppStatus, is_meant: impl Fn(&str) -> bool) -> String {
    let mut open = Tally::of(status).open;
    let ending = status.services.iter().flat_map(|service| {
        let ending = service.instances.iter().map(|report| &report.instance);
        let ending = ending.filter(|instance| instance.desired == Desired::Stop);
        ending.map(|instance| (service.name.clone(), format!("{} ends", instance.id)))
    });
    let is_named = |name: &str| open.iter().any(|(service, _)| service == name);
    let ending: Vec<_> = ending.filter(|(service, _)| !is_named(service)).collect();
    open.extend(ending);
    open.retain(|(service, _)| is_meant(service));
    let others = open.len().saturating_sub(OPEN_MAX);
    let lines = open.iter().take(OPEN_MAX);
    let mut text: String = lines
        .map(|(service, reason)| format!("\n  {service}: {}", printable(reason, false)))
        .collect();
    if others > 0 {
        text.push_str(&format!("\n  and {others} more, which `synod ps` shows"));
    }
    text
}

/// Completes after `patience`, with it in words.
async fn elapsed(patience: Option<Patience>) -> String {
    match patience {
        Some(patience) => patience.elapsed().await,
        None => std::future::pending().await,
    }
}

/// Whether it was started and is not where it should get.
fn is_unready(report: &InstanceReport) -> bool {
    report.status.as_ref().is_some_and(|status| status.started_ms.is_some() && !status.ready)
}

/// One of the services that are meant that failed so often that waiting is no use.
fn hopeless(status: &AppStatus, is_meant: impl Fn(&str) -> bool) -> Option<&str> {
    let hopeless = status.services.iter().find(|service| {
        is_meant(&service.name)
            && service.instances.iter().any(|report| {
                let Instance { failures, not_before_ms, .. } = report.instance;
                // Beside one that serves, it is the new version that is judged.
                let is_next = report.status.is_none() && report.instance.version == service.version;
                let has_failed = match service.summary.state {
                    ServiceState::Failed => true,
                    ServiceState::Degraded | ServiceState::Updating => is_next,
                    _ => false,
                };
                has_failed && (failures >= FAILURES_TO_GIVE_UP || not_before_ms == NEVER_MS)
            })
    });
    hopeless.map(|service| service.name.as_str())
}

/// The same of what one of the services waits for, before its new instance can start.
fn hopeless_need<'a>(status: &'a AppStatus, services: &[String]) -> Option<&'a str> {
    let is_waiting = |name: &&String| {
        let listed = status.services.iter().find(|service| service.name == **name);
        listed.is_some_and(|service| service.instances.iter().any(|report| report.status.is_none()))
    };
    services.iter().filter(is_waiting).find_map(|name| {
        let needed = needed(status, name);
        hopeless(status, |name| needed.contains(name))
    })
}

/// The tasks that have failed and are tried again.
fn failed_tasks(status: &AppStatus) -> impl Iterator<Item = &str> {
    let has_failed = |report: &InstanceReport| {
        let is_first = report.status.as_ref().and_then(|status| status.exit.as_ref());
        let is_ready = report.status.as_ref().is_some_and(|status| status.ready);
        !is_ready && (report.instance.failures > 0 || is_first.is_some_and(|exit| exit.failure))
    };
    let failed = status.services.iter().filter(move |service| {
        service.instances.iter().any(has_failed) && is_patient(status, &service.name)
    });
    failed.map(|service| service.name.as_str())
}

/// Whether it is a task that may just wait for a database, as many do by failing: one that has not been given up,
/// and whose program is there.
fn is_patient(status: &AppStatus, name: &str) -> bool {
    let Some(service) = status.services.iter().find(|service| service.name == name) else {
        return false;
    };
    let is_hopeless = |report: &InstanceReport| {
        let Instance { not_before_ms, previous_exit: previous, .. } = &report.instance;
        let cause = previous.as_ref().map(|exit| &exit.cause);
        *not_before_ms == NEVER_MS || matches!(cause, Some(ExitCause::StartFailed(_)))
    };
    service.kind == Kind::Task && !service.instances.iter().any(is_hopeless)
}
