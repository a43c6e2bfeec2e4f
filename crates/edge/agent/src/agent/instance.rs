//! One instance's life: prepared, started, watched over, ended.

mod data;
mod found;
mod launch;

use std::collections::BTreeMap;
use std::future::pending;
use std::net::Ipv4Addr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use synod_jobs::Assignment;
use synod_logs::LogReader;
use synod_placement::{Exit, ExitCause, InstanceStatus, Phase};
use synod_shim::protocol::{ShimStatus, StopReason};
use synod_shim::{Adoption, ExitRecord, InstanceDirectory, ShimLink};
use synod_sys::clock::now_ms;
use synod_sys::process::Process;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::context::Context;
use super::ports::HeldPorts;
use super::registration::RegistryEntry;
use crate::applied_files::runs_as_applied;
use crate::assignment_record::AssignmentRecord;
use crate::one_line::one_line;
use crate::pass::{Holder, Pass};
use crate::probe::{Before, Prober, Target, Verdict};
use crate::remains::Remains;

/// What is said of an instance whose program has ended by itself, and others of it have not.
const LEFT: &str = "its program has ended, and what that left in the background ends, too";
/// What is said of an instance that could take requests.
const FILLS: &str = "fills another directory, and takes over when it has caught up";
const RESTS: &str = "takes over again should the new one fail at its start";
/// How long a shim may take to answer before that is said.
const ANSWER_SOON: Duration = Duration::from_millis(500);
/// How long past its grace an instance may take to be gone before its shim is given up.
const OVERTIME: Duration = Duration::from_secs(10);
/// From one attempt to clear up what does not end to the next.
const CLEAR_AGAIN: Duration = Duration::from_secs(1);

/// What should become of an instance that has a task. Moves only forward, but that one that rests may run again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wanted {
    /// It fills the directory of a rebuild, and gets no requests.
    Fill,
    Run,
    /// It runs on without requests.
    Rest,
    /// It does not start, but runs to its end if it has started.
    Finish,
    Stop,
}

impl Wanted {
    /// What should become of it when `next` is asked for.
    pub(crate) fn then(self, next: Self) -> Self {
        if (self, next) == (Self::Rest, Self::Run) { next } else { self.max(next) }
    }

    /// Why it gets no requests, though it could take them.
    fn aside(self) -> Option<&'static str> {
        match self {
            Self::Fill => Some(FILLS),
            Self::Rest => Some(RESTS),
            Self::Finish | Self::Run | Self::Stop => None,
        }
    }
}

/// Takes one instance through its life.
pub(crate) struct InstanceTask {
    context: Arc<Context>,
    app: String,
    id: String,
    directory: InstanceDirectory,
    wanted: watch::Receiver<Wanted>,
    status: InstanceStatus,
    /// The last status written, or on its way.
    told: Option<InstanceStatus>,
    /// How its output can't be kept.
    log_trouble: Option<String>,
    /// Its ports, from when they are chosen to its end.
    ports: Option<HeldPorts>,
    /// Its right to ask Synod, from before its start to its end.
    pass: Option<Pass>,
}

/// Why watching over an instance ended.
enum Turn {
    /// It ended by itself.
    Ended(ExitRecord),
    /// The connection to its shim is gone.
    Lost,
    Failed(String),
    /// It is not wanted any more.
    Unwanted,
}

impl InstanceTask {
    /// The instance as others are told of it, who may belong to another app.
    fn name(&self) -> String {
        format!("{} of app {}", self.id, self.app)
    }

    pub(crate) fn new(
        context: Arc<Context>,
        app: &str,
        id: &str,
        wanted: watch::Receiver<Wanted>,
        before: Option<InstanceStatus>,
    ) -> Self {
        let fresh = InstanceStatus {
            id: id.to_owned(),
            phase: Phase::Starting,
            ready: false,
            files_unchanged: false,
            standby: None,
            reason: None,
            pid: None,
            ports: BTreeMap::new(),
            started_ms: None,
            ready_ms: None,
            exit: None,
        };
        Self {
            directory: InstanceDirectory::new(&context.data_dir, app, id),
            context,
            app: app.to_owned(),
            id: id.to_owned(),
            wanted,
            status: before.clone().unwrap_or(fresh),
            told: before,
            log_trouble: None,
            ports: None,
            pass: None,
        }
    }

    /// Lets the instance ask Synod from now on.
    pub(crate) fn admit(&mut self, service: &str, created_ms: u64) {
        let (app, instance) = (self.app.clone(), self.id.clone());
        let holder = Holder { app, service: service.to_owned(), instance };
        self.pass = self.context.passes.as_ref().map(|passes| passes.admit(holder, created_ms));
    }

    /// Starts an instance that never was, and sees it to its end.
    pub(crate) async fn run_new(mut self, assignment: Assignment) {
        match self.launch(&assignment).await {
            Ok((link, status, record)) => {
                if assignment.instance.restarts > 0 {
                    self.status.files_unchanged = runs_as_applied(&assignment).await;
                }
                let entry = RegistryEntry::new(self.context.clone(), &record, false);
                self.run(link, status, &record, entry, Before::default()).await;
            }
            Err(exit) => self.finish(exit),
        }
    }

    /// From a shim that answers to the end.
    async fn run(
        &mut self,
        mut link: ShimLink,
        status: ShimStatus,
        record: &AssignmentRecord,
        mut entry: RegistryEntry,
        before: Before,
    ) {
        if self.ports.is_none() {
            self.ports = Some(self.context.ports.hold(&self.name(), record.ports.clone()));
        }
        let target = Target {
            app: self.app.clone(),
            service: record.service.name.clone(),
            instance: self.id.clone(),
            directory: record.directory,
            ports: record.ports.clone(),
            started_ms: status.started_ms,
            logs: LogReader::new(&self.context.data_dir),
            data_dir: self.context.data_dir.clone(),
            mark: record.remains.mark.clone(),
            close_stdin: record.service.close_stdin,
        };
        let service = &record.service;
        let (prober, mut verdict) =
            Prober::new(service.kind, service.health.clone(), target, before, &self.context.roster);
        let mut probing: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(prober.run());
        self.status.ports.clone_from(&record.ports);
        self.status.started_ms = Some(status.started_ms);
        self.on_shim_status(&status);
        let mut ended = status.exit.clone();
        let mut stopping = status.stopping;
        let exit = loop {
            if let Some(exit) = ended.take() {
                break exit;
            }
            if stopping {
                break self.until_ended(&mut link, record).await;
            }
            self.on_verdict(&verdict.borrow_and_update());
            let turn = {
                let watching = self.watch_over(&mut link, &mut entry, &mut verdict);
                tokio::select! {
                    turn = watching => turn,
                    () = probing.as_mut() => unreachable!("probing never ends"),
                }
            };
            if matches!(turn, Turn::Failed(_) | Turn::Unwanted) {
                // The connection of a probe that is under way would keep a server with one worker from
                // the requests that are waited for.
                probing = Box::pin(pending());
            }
            match turn {
                Turn::Ended(exit) => ended = Some(exit),
                Turn::Failed(reason) => {
                    self.serve_no_more();
                    self.status.reason = Some(reason.clone());
                    entry.sync(false).await;
                    self.stop(&mut link, StopReason::Probe(reason)).await;
                    stopping = true;
                }
                Turn::Unwanted => {
                    self.serve_no_more();
                    self.status.reason = None;
                    self.status.phase = Phase::Draining;
                    self.tell();
                    entry.drain().await;
                    self.stop(&mut link, StopReason::Asked).await;
                    stopping = true;
                }
                Turn::Lost => match self.adopt(&mut entry).await {
                    Adoption::Running(again, status) => {
                        link = *again;
                        (ended, stopping) = (status.exit, status.stopping);
                    }
                    Adoption::Ended(exit) => ended = Some(exit),
                    Adoption::Lost => {
                        self.serve_no_more();
                        entry.sync(false).await;
                        self.clear(&record.remains).await;
                        ended = Some(lost());
                    }
                },
            }
        };
        link.forget().await;
        entry.leave().await;
        self.ports = None;
        self.finish(self.exit(record, exit));
    }

    /// Takes up a shim that was started before. While it does not answer, its instance is taken for what it was
    /// last.
    async fn adopt(&mut self, entry: &mut RegistryEntry) -> Adoption {
        let directory = self.directory.clone();
        let mut adopted = pin!(ShimLink::adopt(&directory));
        if let Ok(adoption) = timeout(ANSWER_SOON, &mut adopted).await {
            return adoption;
        }
        let started = directory.start().ok().flatten();
        let runs = started.is_some_and(|started| Process::from(started.instance).is_running());
        self.status.ready &= runs;
        self.status.standby = self.status.standby.filter(|_| runs);
        self.status.reason = Some("its shim does not answer yet".to_owned());
        entry.sync(self.status.ready).await;
        self.tell();
        tokio::select! {
            biased;
            adoption = &mut adopted => return adoption,
            () = self.until_wanted(Wanted::Stop) => {}
        }
        // Nobody else can end it.
        timeout(OVERTIME, adopted).await.unwrap_or(Adoption::Lost)
    }

    /// Watches over an instance that runs, and tells what changes, until something has to be done.
    async fn watch_over(
        &mut self,
        link: &mut ShimLink,
        entry: &mut RegistryEntry,
        verdict: &mut watch::Receiver<Verdict>,
    ) -> Turn {
        let mut lease = self.context.lease.subscribe();
        loop {
            if *self.wanted.borrow_and_update() == Wanted::Stop {
                return Turn::Unwanted;
            }
            entry.locate(verdict.borrow().address);
            entry.sync(self.status.ready).await;
            // Who is told to be ready can be reached.
            self.tell();
            tokio::select! {
                biased;
                status = link.next() => match status {
                    Some(ShimStatus { exit: Some(exit), .. }) => return Turn::Ended(exit),
                    Some(status) => {
                        self.on_shim_status(&status);
                        self.on_verdict(&verdict.borrow());
                    }
                    None => return Turn::Lost,
                },
                _ = self.wanted.changed() => self.on_verdict(&verdict.borrow()),
                _ = verdict.changed() => {
                    let verdict = verdict.borrow_and_update().clone();
                    if let Some(reason) = verdict.failed {
                        return Turn::Failed(reason);
                    }
                    self.on_verdict(&verdict);
                }
                _ = lease.changed() => {}
                () = entry.again() => {}
            }
        }
    }

    fn on_shim_status(&mut self, status: &ShimStatus) {
        // What its program left behind serves nobody.
        let is_ending = status.stopping || status.process.is_none();
        self.status.phase = if is_ending { Phase::Stopping } else { Phase::Running };
        self.status.pid = status.process.map(|process| process.pid);
        self.log_trouble = status.log_trouble.as_ref().map(|trouble| {
            let dropped = status.dropped_lines;
            format!("its output can't be kept, {dropped} lines are lost: {trouble}")
        });
    }

    fn on_verdict(&mut self, verdict: &Verdict) {
        let is_running = self.status.phase == Phase::Running;
        let is_well = verdict.ready && is_running;
        let aside = self.wanted.borrow().aside();
        self.status.ready = is_well && aside.is_none();
        let address = verdict.address.unwrap_or(Ipv4Addr::LOCALHOST.into());
        self.status.standby = (is_well && aside.is_some()).then_some(address);
        if self.status.ready {
            self.status.ready_ms.get_or_insert_with(now_ms);
        }
        let reason = if is_running { verdict.reason.clone() } else { Some(LEFT.to_owned()) };
        let reason = reason.or_else(|| self.status.standby.and(aside).map(str::to_owned));
        self.status.reason = reason.or_else(|| self.log_trouble.clone());
    }

    fn serve_no_more(&mut self) {
        (self.status.ready, self.status.standby) = (false, None);
    }

    /// Asks the shim to end the instance.
    async fn stop(&mut self, link: &mut ShimLink, reason: StopReason) {
        self.status.phase = Phase::Stopping;
        self.tell();
        // A shim that is gone is found out by whoever waits for the end.
        let _ = link.stop(reason).await;
    }

    /// Waits for the end of an instance that was asked to end.
    async fn until_ended(&mut self, link: &mut ShimLink, record: &AssignmentRecord) -> ExitRecord {
        let deadline = Instant::now() + record.service.stop.grace + OVERTIME;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match timeout(left, link.next()).await {
                Ok(Some(ShimStatus { exit: Some(exit), .. })) => return exit,
                Ok(Some(_)) => {}
                Ok(None) => match adopt_by(deadline, &self.directory).await {
                    Adoption::Running(again, status) => {
                        *link = *again;
                        match status.exit {
                            Some(exit) => return exit,
                            None => self.stop(link, StopReason::Asked).await,
                        }
                    }
                    Adoption::Ended(exit) => return exit,
                    Adoption::Lost => {
                        self.clear(&record.remains).await;
                        return ExitRecord { asked: true, ..lost() };
                    }
                },
                Err(_) => {
                    tracing::warn!(instance = self.id, "its shim does not end it; both are killed");
                    self.clear(&record.remains).await;
                    return ExitRecord { asked: true, ..lost() };
                }
            }
        }
    }

    /// Kills what is left of an instance whose shim is gone. Returns when nothing is, and not before:
    /// the next one in its slot must not find it there.
    async fn clear(&mut self, remains: &Remains) {
        loop {
            let (remains, directory) = (remains.clone(), self.directory.clone());
            // Blocking work that ends by itself within seconds, so it needs no place in the task tree.
            let cleared = tokio::task::spawn_blocking(move || remains.clear(&directory)).await;
            let Err(error) = cleared.unwrap_or_else(|lost| Err(lost.into())) else { return };
            let reason = Some(one_line(&error.to_string()));
            if self.status.reason != reason {
                tracing::error!(instance = self.id, %error, "what is left of it does not end");
            }
            self.serve_no_more();
            self.status.phase = Phase::Stopping;
            self.status.reason = reason;
            self.tell();
            sleep(CLEAR_AGAIN).await;
        }
    }

    fn exit(&self, record: &AssignmentRecord, exit: ExitRecord) -> Exit {
        let well = matches!(&exit.cause, ExitCause::Code(code)
            if record.service.restart.ok_exit.contains(code));
        let failure = !exit.asked && !well;
        Exit { failure, cause: exit.cause, at_ms: exit.at_ms, unobserved: false }
    }

    /// The end, in the status.
    fn finish(&mut self, exit: Exit) {
        tracing::info!(instance = self.id, cause = ?exit.cause, "instance ended");
        self.serve_no_more();
        self.status.phase = Phase::Exited;
        self.status.reason = None;
        self.status.pid = None;
        self.status.exit = Some(exit);
        self.tell();
    }

    /// Has the status written, unless it is known. The first end that was told is the right one: what is
    /// found out later only says what an earlier agent has tidied up.
    fn tell(&mut self) {
        let is_over = self.told.as_ref().is_some_and(|told| told.phase == Phase::Exited);
        if !is_over && self.told.as_ref() != Some(&self.status) {
            self.told = Some(self.status.clone());
            self.context.statuses.set(&self.app, self.status.clone());
        }
    }
}

/// As [`ShimLink::adopt`], for a shim that has to answer by then.
async fn adopt_by(deadline: Instant, directory: &InstanceDirectory) -> Adoption {
    timeout_at(deadline, ShimLink::adopt(directory)).await.unwrap_or(Adoption::Lost)
}

/// The end of an instance whose shim is gone.
fn lost() -> ExitRecord {
    ExitRecord { cause: ExitCause::ShimLost, asked: false, at_ms: now_ms() }
}
