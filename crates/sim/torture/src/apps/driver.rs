//! Executes steps against the real `synod` binary and records the history.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{self, Stdio};
use std::time::Duration;

use rustix::process::Signal;

use super::history::{AppHistory, CommandRecord, Millis, NEVER, ProcessRecord, now};
use super::program::{COMMAND_ENV, JOURNAL_ENV, JournalEntry, JournalEvent, SUBCOMMAND};
use super::project::{self, ManifestKind, PROGRAM};
use super::rules::COMMAND_TIMEOUT_MS;
use super::step::{AppComponent, AppStep, CliCommand, InterruptKind, ProjectId, VictimProcess};
use super::{containers, processes};

const DAEMON_PAUSE_MS: Millis = 3000;
/// Long enough for a new daemon to start and time out on the shim.
const SHIM_PAUSE_MS: Millis = 9000;
const POLL_INTERVAL: Duration = Duration::from_millis(15);

/// Timeout for a process to start, or for a foreground `up` to report readiness. With a broken app,
/// neither may happen.
const READY_TIMEOUT_MS: Millis = 8000;

pub(super) struct StepDriver {
    pub(super) history: AppHistory,
    synod: PathBuf,
    dir: PathBuf,
    manifest_kind: ManifestKind,
    journal: File,
    /// A journal line that is still being written.
    partial_line: String,
    /// The command index and pid for each busy terminal.
    terminals: BTreeMap<usize, (usize, u32)>,
    /// The resume time of each paused pid.
    paused: BTreeMap<u32, Millis>,
}

impl StepDriver {
    pub(super) fn new(synod: &Path, dir: &Path, has_containers: bool) -> anyhow::Result<Self> {
        fs::create_dir_all(dir.join("bin"))?;
        std::os::unix::fs::symlink(std::env::current_exe()?, dir.join("bin").join(PROGRAM))?;
        let journal = File::create_new(dir.join("journal"))?;
        let (synod, dir) = (synod.to_owned(), dir.to_owned());
        let (history, partial_line, terminals, paused) = Default::default();
        let mut driver = Self {
            history,
            synod,
            dir,
            manifest_kind: ManifestKind::Processes,
            journal,
            partial_line,
            terminals,
            paused,
        };
        driver.write_project(ProjectId::Alpha)?;
        if has_containers {
            containers::write_image(&driver.dir)?;
            driver.manifest_kind = ManifestKind::Containers;
        } else if !driver.synod_command(ProjectId::Alpha).arg("check").output()?.status.success() {
            driver.manifest_kind = ManifestKind::ProcessesWithoutData;
        }
        ProjectId::ALL.into_iter().try_for_each(|project| driver.write_project(project))?;
        Ok(driver)
    }

    pub(super) fn execute(&mut self, step: AppStep) -> anyhow::Result<()> {
        self.poll()?;
        match step {
            AppStep::Await(project, component) => {
                self.wait(READY_TIMEOUT_MS, |driver| {
                    !driver.running_pids(project, component).is_empty()
                })?;
            }
            AppStep::Break(project, _) | AppStep::Edit(project, _) => {
                // Wait for the next millisecond, so that all earlier events have earlier timestamps
                // than the edit.
                let at = now();
                self.wait(NEVER, |_| now() > at)?;
                self.history.steps.push((now(), step));
                self.write_project(project)?;
            }
            AppStep::Fail(project, component) => {
                self.inject_signal(step, &self.running_pids(project, component), Signal::USR1);
            }
            AppStep::Interrupt(terminal, interrupt) => self.interrupt(terminal, interrupt),
            AppStep::Kill(victim) => {
                self.inject_signal(step, &self.victim_pids(victim), Signal::KILL);
            }
            // Pause one process at a time: overlapping pauses could add up to more than the rules'
            // time limits.
            AppStep::Pause(victim) => {
                self.wait(SHIM_PAUSE_MS, |driver| driver.paused.is_empty())?;
                let pids = self.victim_pids(victim);
                self.inject_signal(step, &pids, Signal::STOP);
                let pause =
                    if victim == VictimProcess::Daemon { DAEMON_PAUSE_MS } else { SHIM_PAUSE_MS };
                self.paused.extend(pids.into_iter().map(|pid| (pid, now() + pause)));
            }
            AppStep::Reboot => {
                processes::kill_all();
                self.history.steps.push((now(), step));
            }
            AppStep::Containers => {}
            AppStep::Settle => self.settle()?,
            AppStep::Run(terminal, project, kind) => self.start_command(terminal, project, kind)?,
            AppStep::Wait(ms) => drop(self.wait(ms, |_| false)?),
        }
        Ok(())
    }

    /// Polls until `condition` holds or `ms` elapse. Returns whether it held.
    pub(super) fn wait(
        &mut self,
        ms: Millis,
        condition: impl Fn(&Self) -> bool,
    ) -> anyhow::Result<bool> {
        let deadline = now() + ms;
        loop {
            self.poll()?;
            if condition(self) || now() >= deadline {
                return Ok(condition(self));
            }
            // Only children can be waited for, so other processes must be polled.
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    pub(super) fn synod_command(&self, project: ProjectId) -> process::Command {
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = process::Command::new(&self.synod);
        command
            .current_dir(self.dir.join(project.to_string()))
            .env("PATH", format!("{}:{path}", self.dir.join("bin").display()))
            .env("SYNOD_DATA_DIR", self.dir.join("data"))
            .env(JOURNAL_ENV, self.dir.join("journal"))
            .env_remove("PWD")
            .stdin(Stdio::null());
        command
    }

    /// Waits until no process is paused and every command has exited. A foreground command only has
    /// to become ready, or time out doing so.
    fn settle(&mut self) -> anyhow::Result<()> {
        let has_settled = |command: &CommandRecord| {
            let has_waited =
                command.ready_at.is_some() || now() > command.started + READY_TIMEOUT_MS;
            command.ended != NEVER || (command.is_attached() && has_waited)
        };
        let is_settled = |driver: &Self| {
            driver.paused.is_empty() && driver.history.commands.iter().all(has_settled)
        };
        self.wait(COMMAND_TIMEOUT_MS + 1, is_settled).map(drop)
    }

    fn start_command(
        &mut self,
        terminal: usize,
        project: ProjectId,
        kind: CliCommand,
    ) -> anyhow::Result<()> {
        if self
            .terminals
            .get(&terminal)
            .is_some_and(|&(index, _)| self.history.commands[index].is_attached())
        {
            self.interrupt(terminal, InterruptKind::CtrlC);
        }
        if !self.wait(COMMAND_TIMEOUT_MS + 1, |driver| !driver.terminals.contains_key(&terminal))? {
            return Ok(());
        }
        let (index, started) = (self.history.commands.len(), now());
        let output = File::create(self.output_path(index))?;
        let mut command = self.synod_command(project);
        command.args(self.arguments(project, kind).split(' ')).env(COMMAND_ENV, index.to_string());
        let pid = command.process_group(0).stdout(output.try_clone()?).stderr(output).spawn()?.id();
        self.terminals.insert(terminal, (index, pid));
        let (ready, interrupts, code, output) = Default::default();
        self.history.commands.push(CommandRecord {
            project,
            kind,
            started,
            ready_at: ready,
            interrupts,
            ended: NEVER,
            exit_code: code,
            output,
        });
        Ok(())
    }

    /// Returns the command's arguments. A broken app gets a short `--wait`, because a failing task
    /// uses all of it.
    fn arguments(&self, project: ProjectId, kind: CliCommand) -> String {
        let is_broken = |component| self.history.version_at(project, component, now()).is_broken;
        let wait = if AppComponent::DEPLOYED.into_iter().any(is_broken) { "4s" } else { "25s" };
        match kind {
            CliCommand::Restart(component) => format!("restart {project}/{component}"),
            CliCommand::Stop(component) => format!("stop {project}/{component}"),
            CliCommand::Test => {
                // A test mounts the host's files read-only.
                let has_mounts = self.manifest_kind == ManifestKind::Containers;
                let allow = if has_mounts { " --allow journal" } else { "" };
                format!("test{allow} --wait {wait} -- {PROGRAM} {SUBCOMMAND} {project:?} Check v0")
            }
            CliCommand::UpDetached => format!("up -d --wait {wait}"),
            kind => kind.to_string(),
        }
    }

    fn interrupt(&mut self, terminal: usize, interrupt: InterruptKind) {
        let Some(&(index, pid)) = self.terminals.get(&terminal) else { return };
        self.history.commands[index].interrupts.push((now(), interrupt));
        match interrupt {
            InterruptKind::CtrlC => processes::signal_group(pid, Signal::INT),
            InterruptKind::HangUp => processes::signal_group(pid, Signal::HUP),
            InterruptKind::Term => processes::signal(pid, Signal::TERM),
        }
    }

    fn inject_signal(&mut self, step: AppStep, pids: &[u32], signal: Signal) {
        self.history.steps.extend((!pids.is_empty()).then(|| (now(), step)));
        pids.iter().for_each(|&pid| processes::signal(pid, signal));
    }

    fn victim_pids(&self, victim: VictimProcess) -> Vec<u32> {
        match victim {
            VictimProcess::Daemon => processes::daemons(),
            VictimProcess::Shim(project, component) => self
                .running_pids(project, component)
                .into_iter()
                .filter_map(processes::parent_shim)
                .collect(),
        }
    }

    fn running_pids(&self, project: ProjectId, component: AppComponent) -> Vec<u32> {
        self.history
            .processes_of(project, component)
            .filter(|record| record.ended == NEVER)
            .map(|record| record.pid)
            .collect()
    }

    fn write_project(&self, project: ProjectId) -> anyhow::Result<()> {
        let version = |component| self.history.version_at(project, component, NEVER);
        project::save(&self.dir.join(project.to_string()), project, version, self.manifest_kind)
    }

    fn output_path(&self, index: usize) -> PathBuf {
        self.dir.join(format!("command-{index}.txt"))
    }

    /// Updates the history. Reaps commands, then checks processes, then reads the journal, so that
    /// every event before an observed exit is recorded with it.
    fn poll(&mut self) -> anyhow::Result<()> {
        let ended = processes::reap();
        let running = self.history.processes.iter().filter(|record| record.ended == NEVER);
        let mut exited_pids: Vec<u32> = running.map(|record| record.pid).collect();
        exited_pids.retain(|&pid| !processes::is_running(pid));
        self.read_journal()?;
        let at = now();
        for record in
            self.history.processes.iter_mut().filter(|record| exited_pids.contains(&record.pid))
        {
            record.ended = record.ended.min(at);
        }
        for (terminal, (index, pid)) in self.terminals.clone() {
            let output = String::from_utf8_lossy(&fs::read(self.output_path(index))?).into_owned();
            let command = &mut self.history.commands[index];
            command.ready_at =
                command.ready_at.or(output.contains("Ctrl-C stops it").then_some(at));
            command.output = output;
            if let Some(&(_, code)) = ended.iter().find(|(ended, _)| *ended == pid) {
                (command.ended, command.exit_code) = (at, code);
                self.terminals.remove(&terminal);
            }
        }
        for (&pid, _) in self.paused.iter().filter(|(_, deadline)| **deadline <= at) {
            processes::signal(pid, Signal::CONT);
        }
        self.paused.retain(|_, deadline| *deadline > at);
        Ok(())
    }

    fn read_journal(&mut self) -> anyhow::Result<()> {
        self.journal.read_to_string(&mut self.partial_line)?;
        let complete_len = self.partial_line.rfind('\n').map_or(0, |end| end + 1);
        let text: String = self.partial_line.drain(..complete_len).collect();
        for line in text.lines() {
            let JournalEntry { at, pid, event } = serde_json::from_str(line)?;
            let records = &mut self.history.processes;
            match (event, records.iter_mut().rfind(|record| record.pid == pid)) {
                (JournalEvent::Started(start), _) => {
                    records.push(ProcessRecord {
                        pid,
                        start,
                        started: at,
                        sigterms: vec![],
                        ended: NEVER,
                        exit_code: None,
                    });
                }
                (JournalEvent::Term, Some(record)) => record.sigterms.push(at),
                (JournalEvent::Ended(code), Some(record)) => {
                    (record.ended, record.exit_code) = (at, Some(code));
                }
                (event, None) => {
                    anyhow::bail!("the journal has {event:?} of {pid}, which never started")
                }
            }
        }
        Ok(())
    }
}
