//! Two projects and three terminals: takes steps on the real program, and writes the history.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{self, Stdio};
use std::time::Duration;

use rustix::process::Signal;

use super::history::{Command, History, Life, Ms, OPEN, now};
use super::processes;
use super::program::{COMMAND, Entry, Event, JOURNAL, PLAY};
use super::project::{self, PROGRAM};
use super::rules::IN_TIME_MS;
use super::step::{Interrupt, Part, Project, Step, Verb, Victim};

const DAEMON_PAUSE_MS: Ms = 3000;
/// Long enough for a new daemon to start and to lose its patience.
const SHIM_PAUSE_MS: Ms = 9000;
const LOOK: Duration = Duration::from_millis(15);

/// How long to wait for a start, or for a foreground `up` to say "ready". With a broken app neither may come.
const READY_MS: Ms = 8000;

pub(super) struct Desk {
    pub(super) history: History,
    synod: PathBuf,
    folder: PathBuf,
    knows_data: bool,
    journal: File,
    /// The start of a line that is still being written.
    unread: String,
    /// The command that each busy terminal runs: its number and its process.
    terminals: BTreeMap<usize, (usize, u32)>,
    /// When each paused process goes on.
    paused: BTreeMap<u32, Ms>,
}

impl Desk {
    pub(super) fn new(synod: &Path, folder: &Path) -> anyhow::Result<Self> {
        fs::create_dir_all(folder.join("bin"))?;
        std::os::unix::fs::symlink(std::env::current_exe()?, folder.join("bin").join(PROGRAM))?;
        let journal = File::create_new(folder.join("journal"))?;
        let (synod, folder) = (synod.to_owned(), folder.to_owned());
        let (history, unread, terminals, paused) = Default::default();
        let mut desk =
            Self { history, synod, folder, knows_data: true, journal, unread, terminals, paused };
        desk.save(Project::Alpha)?;
        desk.knows_data = desk.synod(Project::Alpha).arg("check").output()?.status.success();
        Project::ALL.into_iter().try_for_each(|project| desk.save(project))?;
        Ok(desk)
    }

    pub(super) fn take(&mut self, step: Step) -> anyhow::Result<()> {
        self.look()?;
        match step {
            Step::Await(project, part) => {
                self.wait(READY_MS, |desk| !desk.running(project, part).is_empty())?;
            }
            Step::Break(project, _) | Step::Edit(project, _) => {
                // What began in this millisecond began before the edit.
                let at = now();
                self.wait(OPEN, |_| now() > at)?;
                self.history.steps.push((now(), step));
                self.save(project)?;
            }
            Step::Fail(project, part) => self.hit(step, &self.running(project, part), Signal::USR1),
            Step::Interrupt(terminal, how) => self.interrupt(terminal, how),
            Step::Kill(victim) => self.hit(step, &self.find(victim), Signal::KILL),
            // One pause at a time, so that no effect comes later than the rules allow.
            Step::Pause(victim) => {
                self.wait(SHIM_PAUSE_MS, |desk| desk.paused.is_empty())?;
                let pids = self.find(victim);
                self.hit(step, &pids, Signal::STOP);
                let pause = if victim == Victim::Daemon { DAEMON_PAUSE_MS } else { SHIM_PAUSE_MS };
                self.paused.extend(pids.into_iter().map(|pid| (pid, now() + pause)));
            }
            Step::Reboot => {
                processes::kill_all();
                self.history.steps.push((now(), step));
            }
            Step::Settle => self.settle()?,
            Step::Type(terminal, project, verb) => self.start(terminal, project, verb)?,
            Step::Wait(ms) => drop(self.wait(ms, |_| false)?),
        }
        Ok(())
    }

    /// Looks until it holds, or for so long. Says whether it held.
    pub(super) fn wait(&mut self, ms: Ms, holds: impl Fn(&Self) -> bool) -> anyhow::Result<bool> {
        let until = now() + ms;
        loop {
            self.look()?;
            if holds(self) || now() >= until {
                return Ok(holds(self));
            }
            // Processes that are not our children announce nothing, so they are polled.
            std::thread::sleep(LOOK);
        }
    }

    pub(super) fn synod(&self, project: Project) -> process::Command {
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = process::Command::new(&self.synod);
        command
            .current_dir(self.folder.join(project.to_string()))
            .env("PATH", format!("{}:{path}", self.folder.join("bin").display()))
            .env("SYNOD_DATA_DIR", self.folder.join("data"))
            .env(JOURNAL, self.folder.join("journal"))
            .env_remove("PWD")
            .stdin(Stdio::null());
        command
    }

    fn settle(&mut self) -> anyhow::Result<()> {
        let has_settled = |command: &Command| {
            let has_waited = command.ready.is_some() || now() > command.begun + READY_MS;
            command.ended != OPEN || (command.stays() && has_waited)
        };
        let is_settled =
            |desk: &Self| desk.paused.is_empty() && desk.history.commands.iter().all(has_settled);
        self.wait(IN_TIME_MS + 1, is_settled).map(drop)
    }

    fn start(&mut self, terminal: usize, project: Project, verb: Verb) -> anyhow::Result<()> {
        if self
            .terminals
            .get(&terminal)
            .is_some_and(|&(number, _)| self.history.commands[number].stays())
        {
            self.interrupt(terminal, Interrupt::CtrlC);
        }
        if !self.wait(IN_TIME_MS + 1, |desk| !desk.terminals.contains_key(&terminal))? {
            return Ok(());
        }
        let (number, begun) = (self.history.commands.len(), now());
        let output = File::create(self.output(number))?;
        let mut command = self.synod(project);
        command.args(self.arguments(project, verb).split(' ')).env(COMMAND, number.to_string());
        let pid = command.process_group(0).stdout(output.try_clone()?).stderr(output).spawn()?.id();
        self.terminals.insert(terminal, (number, pid));
        let (ready, interrupts, code, said) = Default::default();
        self.history.commands.push(Command {
            project,
            verb,
            begun,
            ready,
            interrupts,
            ended: OPEN,
            code,
            said,
        });
        Ok(())
    }

    /// A failing task is waited for as long as `--wait` says.
    fn arguments(&self, project: Project, verb: Verb) -> String {
        let is_broken = |part| self.history.version(project, part, now()).is_broken;
        let wait = if Part::OF_APP.into_iter().any(is_broken) { "4s" } else { "25s" };
        match verb {
            Verb::Restart(part) => format!("restart {project}/{part}"),
            Verb::Stop(part) => format!("stop {project}/{part}"),
            Verb::Test => format!("test --wait {wait} -- {PROGRAM} {PLAY} {project:?} Check v0"),
            Verb::UpDetached => format!("up -d --wait {wait}"),
            verb => verb.to_string(),
        }
    }

    fn interrupt(&mut self, terminal: usize, how: Interrupt) {
        let Some(&(number, pid)) = self.terminals.get(&terminal) else { return };
        self.history.commands[number].interrupts.push((now(), how));
        match how {
            Interrupt::CtrlC => processes::signal_group(pid, Signal::INT),
            Interrupt::HangUp => processes::signal_group(pid, Signal::HUP),
            Interrupt::Term => processes::signal(pid, Signal::TERM),
        }
    }

    fn hit(&mut self, step: Step, pids: &[u32], how: Signal) {
        self.history.steps.extend((!pids.is_empty()).then(|| (now(), step)));
        pids.iter().for_each(|&pid| processes::signal(pid, how));
    }

    fn find(&self, victim: Victim) -> Vec<u32> {
        match victim {
            Victim::Daemon => processes::daemons(),
            Victim::Shim(project, part) => {
                self.running(project, part).into_iter().filter_map(processes::shim_above).collect()
            }
        }
    }

    fn running(&self, project: Project, part: Part) -> Vec<u32> {
        self.history
            .lives_of(project, part)
            .filter(|life| life.ended == OPEN)
            .map(|life| life.pid)
            .collect()
    }

    fn save(&self, project: Project) -> anyhow::Result<()> {
        let version = |part| self.history.version(project, part, OPEN);
        project::save(&self.folder.join(project.to_string()), project, version, self.knows_data)
    }

    fn output(&self, number: usize) -> PathBuf {
        self.folder.join(format!("command-{number}.txt"))
    }

    /// Commands first, then processes, then the journal: what a later one shows has happened by then.
    fn look(&mut self) -> anyhow::Result<()> {
        let ended = processes::reap();
        let open = self.history.lives.iter().filter(|life| life.ended == OPEN);
        let mut gone: Vec<u32> = open.map(|life| life.pid).collect();
        gone.retain(|&pid| !processes::is_running(pid));
        self.read_journal()?;
        let at = now();
        for life in self.history.lives.iter_mut().filter(|life| gone.contains(&life.pid)) {
            life.ended = life.ended.min(at);
        }
        for (terminal, (number, pid)) in self.terminals.clone() {
            let said = String::from_utf8_lossy(&fs::read(self.output(number))?).into_owned();
            let command = &mut self.history.commands[number];
            command.ready = command.ready.or(said.contains("Ctrl-C stops it").then_some(at));
            command.said = said;
            if let Some(&(_, code)) = ended.iter().find(|(ended, _)| *ended == pid) {
                (command.ended, command.code) = (at, code);
                self.terminals.remove(&terminal);
            }
        }
        for (&pid, _) in self.paused.iter().filter(|(_, until)| **until <= at) {
            processes::signal(pid, Signal::CONT);
        }
        self.paused.retain(|_, until| *until > at);
        Ok(())
    }

    fn read_journal(&mut self) -> anyhow::Result<()> {
        self.journal.read_to_string(&mut self.unread)?;
        let whole = self.unread.rfind('\n').map_or(0, |end| end + 1);
        let text: String = self.unread.drain(..whole).collect();
        for line in text.lines() {
            let Entry { at, pid, event } = serde_json::from_str(line)?;
            let lives = &mut self.history.lives;
            match (event, lives.iter_mut().rfind(|life| life.pid == pid)) {
                (Event::Started(start), _) => {
                    lives.push(Life {
                        pid,
                        start,
                        begun: at,
                        terms: vec![],
                        ended: OPEN,
                        code: None,
                    });
                }
                (Event::Term, Some(life)) => life.terms.push(at),
                (Event::Ended(code), Some(life)) => (life.ended, life.code) = (at, Some(code)),
                (event, None) => {
                    anyhow::bail!("the journal has {event:?} of {pid}, which never started")
                }
            }
        }
        Ok(())
    }
}
