//! The shim's loop: signals, output, connections and deadlines of one instance.

use std::collections::BTreeSet;
use std::fs;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::fchown;
use std::os::unix::net::UnixListener;
use std::time::{Duration, Instant};

use synod_logs::LogWriter;
use synod_placement::ExitCause;
use synod_sys::cgroup::Cgroup;
use synod_sys::clock::{now_ms, now_us};
use synod_sys::directory_lock::DirectoryLock;
use synod_sys::poll::{self, PollInterest};
use synod_sys::process::{self, Descendant, Process};
use synod_sys::reap::{self, ChildExit, ReapOutcome};
use synod_sys::signal::{Signal, SignalPipe};
use synod_sys::spawn::{self, ChildStdio, SpawnOptions};
use synod_sys::user::UserCredentials;

use crate::client::Client;
use crate::instance_directory::{ExitRecord, InstanceDirectory, StartRecord};
use crate::left_behind::left_behind;
use crate::outputs::Outputs;
use crate::protocol::{PROTOCOL, Reply, Request, Role, ShimStatus, StopReason};
use crate::refusal::refusal;
use crate::spec::ShimSpec;
use crate::telling::{Stage, passes_on, untold};

/// From one kill to the next, while something is left.
const KILL_AGAIN: Duration = Duration::from_millis(50);
/// From one look for processes that nobody has told to end to the next. They come to us unannounced.
const TELL_AGAIN: Duration = Duration::from_millis(500);
/// What a program that ended in order has passed on to others arrives within this time.
const PASSED_ON: Duration = Duration::from_secs(1);
/// How long before the kill everybody is told who was not told by us.
const LAST_CALL: Duration = Duration::from_secs(2);
/// How long helpers may take to follow a program that ended by itself before they count as left behind. One
/// may still pass on its last words, such as `tee`.
const FOLLOW: Duration = Duration::from_millis(500);
/// How long what a program left behind may take to end: the next instance waits for it.
const LEFT_MAX: Duration = Duration::from_secs(10);
/// From one attempt to write down the end to the next.
const RECORD_AGAIN: Duration = Duration::from_millis(250);
/// How long the kernel may hold an emptied control group.
const REMOVE_MAX: Duration = Duration::from_millis(100);
/// How far back a kill for want of memory may lie to have been this instance's, where the kernel
/// counts them for the whole machine only.
const MEMORY_LOOK: Duration = Duration::from_secs(30);

/// What the log says of one that did not end in time.
const KILLED: &str = "killed, since it had not ended when its time to stop was over; `stop.grace` gives it \
                      more, and `stop.signal` asks it in another way";
/// What the log says of one that somebody did not want to wait for.
const KILLED_SOONER: &str = "killed before its time to stop was over, as whoever stopped it wanted";

/// An instance and all that is waited for on its behalf.
pub(crate) struct Supervisor {
    spec: ShimSpec,
    directory: InstanceDirectory,
    signals: SignalPipe,
    listener: UnixListener,
    clients: Vec<Client>,
    outputs: Outputs,
    log: LogWriter,
    cgroup: Option<Cgroup>,
    /// The directory that the instance owns, until nothing of it is left.
    data: Option<DirectoryLock>,
    shim: Process,
    started_ms: u64,
    /// The instance's first process until it was reaped.
    main: Option<Process>,
    /// That process's group.
    first: u32,
    /// The end to write of the instance's standard input: it ends when this is closed.
    _input: Option<OwnedFd>,
    stop: Option<StopReason>,
    /// Whether we sent KILL while `main` ran.
    killed: bool,
    /// Whether the log tells of a kill.
    kill_told: bool,
    /// When to kill all that is left.
    kill_at: Option<Instant>,
    /// Whether that is sooner than the manifest says.
    hurries: bool,
    /// Who was told to end.
    told: BTreeSet<Process>,
    /// When to look whom else to tell.
    tell_at: Option<Instant>,
    /// Until when those that the first process has told may not know yet.
    passed_on_at: Option<Instant>,
    /// Since when no daemon is connected.
    alone_since: Option<Instant>,
    exit: Option<ExitRecord>,
    /// When to write `exit` down; `None` once it is, or before there is one.
    record_at: Option<Instant>,
    /// Whether no child is left.
    childless: bool,
    /// Whether everything is over and was told.
    ended: bool,
    /// Whether a daemon has seen to that.
    seen_to: bool,
    memory_kills: MemoryKills,
    /// What the daemons were last told about the log.
    told_trouble: Option<String>,
}

#[derive(Clone, Copy)]
enum Source {
    Client(usize),
    Listener,
    Output,
    Signals,
}

impl Supervisor {
    /// Starts the instance. Its failing to start is not an error here: it is how it ended.
    pub(crate) fn start(
        spec: ShimSpec,
        daemon: File,
        data: Option<DirectoryLock>,
    ) -> io::Result<Self> {
        let directory = InstanceDirectory::at(spec.directory.clone());
        let signals = SignalPipe::install(&[Signal::CHLD, Signal::INT, Signal::TERM])?;
        let _ = fs::remove_file("shim.sock");
        let listener = UnixListener::bind("shim.sock")?;
        listener.set_nonblocking(true)?;
        let (outputs, [stdout, stderr]) = Outputs::new()?;
        let (stdin, input) = match spec.open_input {
            true => spawn::pipe().map(|(read, write)| (Some(read), Some(write)))?,
            false => (None, None),
        };
        let credentials: Option<UserCredentials> = spec.credentials.clone().map(Into::into);
        if let Some(UserCredentials { user, group, .. }) = &credentials {
            // So that it can open them by name too, as /dev/stderr.
            for end in [&stdout, &stderr] {
                fchown(end, Some(*user), Some(*group))?;
            }
        }
        let cgroup = spec.cgroup.clone().map(Cgroup::from_path);
        let spawn = SpawnOptions {
            program: spec.program.clone(),
            args: spec.args.iter().map(Into::into).collect(),
            environment: spec.environment.iter().map(|(k, v)| (k.into(), v.into())).collect(),
            directory: spec.working_directory.clone(),
            cgroup: cgroup.clone(),
            dies_with_parent: true,
            credentials,
            open_files: spec.open_files,
            umask: spec.umask,
        };
        let log =
            LogWriter::new(spec.log_directory.clone(), spec.log_limits, spec.instance.clone());
        let mut this = Self {
            directory,
            signals,
            listener,
            clients: vec![Client::new(daemon, Some(Role::Daemon))?],
            outputs,
            log,
            memory_kills: MemoryKills::now(cgroup.clone()),
            cgroup,
            data,
            shim: Process::current()?,
            started_ms: now_ms(),
            main: None,
            first: 0,
            _input: input,
            stop: None,
            killed: false,
            kill_told: false,
            kill_at: None,
            hurries: false,
            told: BTreeSet::new(),
            tell_at: None,
            passed_on_at: None,
            alone_since: None,
            exit: None,
            record_at: None,
            childless: false,
            ended: false,
            seen_to: false,
            told_trouble: None,
            spec,
        };
        match spawn.start(ChildStdio { stdin, stdout, stderr }, this.data.as_ref()) {
            Ok(pid) => this.on_started(pid),
            Err(error) => {
                let reason = refusal(&this.spec.program, &error);
                this.childless = true;
                this.on_exit(ExitCause::StartFailed(reason));
            }
        }
        this.tell_daemons();
        Ok(this)
    }

    /// Runs until the instance has ended and its end is known. Returns the spec of a program that a daemon needs when
    /// it failed and there is none to start it again.
    pub(crate) fn run(mut self) -> io::Result<Option<ShimSpec>> {
        loop {
            self.reap()?;
            self.on_time(Instant::now());
            self.end_if_over();
            let is_left = self.is_left();
            let is_awaited = is_left && self.clients.iter().any(Client::is_daemon);
            if self.ended && self.record_at.is_none() && !is_awaited {
                let _ = fs::remove_file("shim.sock");
                if !is_left {
                    return Ok(None);
                }
                // What this process goes on as is no shim, and nobody is to wait for it as for one.
                let _ = fs::remove_file("start.json");
                return Ok(Some(self.spec));
            }
            self.wait()?;
        }
    }

    /// Whether a daemon has yet to start this program again.
    fn is_left(&self) -> bool {
        let has_failed =
            self.exit.as_ref().is_some_and(|exit| !matches!(exit.cause, ExitCause::Code(0)));
        self.spec.is_alone && has_failed && self.stop.is_none() && !self.seen_to
    }

    fn wait(&mut self) -> io::Result<()> {
        let mut sources = vec![Source::Signals, Source::Listener];
        let mut waits = vec![
            PollInterest::read(self.signals.as_fd()),
            PollInterest::read(self.listener.as_fd()),
        ];
        for descriptor in self.outputs.descriptors() {
            sources.push(Source::Output);
            waits.push(PollInterest::read(descriptor));
        }
        for (index, client) in self.clients.iter().enumerate() {
            sources.push(Source::Client(index));
            waits.push(client.wait());
        }
        let timeout = self.next_time().map(|at| at.saturating_duration_since(Instant::now()));
        let ready = poll::wait(&waits, timeout)?;
        for (source, ready) in sources.into_iter().zip(ready) {
            if ready.readable || ready.writable {
                self.on_ready(source)?;
            }
        }
        self.clients.retain(Client::is_open);
        let attended = self.clients.iter().any(Client::is_daemon);
        self.alone_since = if attended { None } else { self.alone_since.or(Some(Instant::now())) };
        Ok(())
    }

    fn on_ready(&mut self, source: Source) -> io::Result<()> {
        match source {
            Source::Client(index) => {
                self.clients[index].flush();
                for request in self.clients[index].receive() {
                    self.on_request(index, request);
                }
            }
            Source::Listener => {
                while let Ok((stream, _)) = self.listener.accept() {
                    self.clients.push(Client::new(stream, None)?);
                }
            }
            Source::Output => {
                self.outputs.drain(&mut self.log);
                self.tell_log_trouble();
            }
            Source::Signals => {
                let ended = [Signal::INT, Signal::TERM];
                if self.signals.drain()?.iter().any(|signal| ended.contains(signal)) {
                    self.begin_stop(StopReason::Asked, None);
                }
            }
        }
        Ok(())
    }

    fn on_request(&mut self, client: usize, request: Request) {
        match request {
            Request::Hello { protocol, role } if protocol >= PROTOCOL => {
                self.clients[client].role = Some(role);
                let status = self.status();
                self.clients[client].send(&Reply::Hello { protocol: PROTOCOL, status });
            }
            Request::Hello { protocol, .. } => {
                let reason = format!("protocol {protocol} is older than this shim's, {PROTOCOL}");
                self.clients[client].send(&Reply::Refused { reason });
                self.clients[client].close();
            }
            _ if self.clients[client].role.is_none() => {
                let reason = "say hello first".to_owned();
                self.clients[client].send(&Reply::Refused { reason });
            }
            Request::Forget => {
                if self.ended {
                    (self.record_at, self.seen_to) = (None, true);
                }
            }
            Request::Signal { signal } => {
                if let (Some(main), Some(signal)) = (self.main, Signal::new(signal)) {
                    let _ = process::signal_group(main.pid, signal);
                }
            }
            Request::Status => {
                let status = self.status();
                self.clients[client].send(&Reply::Status { status });
            }
            Request::Stop { grace_ms, reason } => {
                self.begin_stop(reason, grace_ms.map(Duration::from_millis));
                let status = self.status();
                self.clients[client].send(&Reply::Status { status });
            }
        }
    }

    fn on_started(&mut self, pid: u32) {
        // It can't be gone: nobody has reaped it. One that has ended already has no start time.
        let main = Process::find(pid).unwrap_or(Process { pid, start: 0 });
        (self.main, self.first) = (Some(main), pid);
        let record = StartRecord {
            protocol: PROTOCOL,
            shim: self.shim.into(),
            instance: main.into(),
            started_ms: self.started_ms,
            boot: process::boot_id(),
        };
        // On a full disk the instance runs on; the shim still knows all of this.
        if let Err(error) = self.directory.write_start(&record) {
            eprintln!("shim: start.json was not written: {error}");
        }
    }

    /// Asks the instance to end, or shortens the grace of one that was asked.
    fn begin_stop(&mut self, reason: StopReason, grace: Option<Duration>) {
        let own = Duration::from_millis(self.spec.stop_grace_ms);
        let grace = grace.unwrap_or(own);
        let kill_at = Instant::now() + grace;
        if self.kill_at.is_none_or(|at| kill_at < at) {
            self.kill_at = Some(kill_at);
            self.hurries = grace < own;
        }
        if self.stop.is_some() {
            return;
        }
        self.stop = Some(reason);
        if !grace.is_zero() {
            self.tell_to_end(Instant::now());
        }
        self.tell_daemons();
    }

    /// Asks those to end who were not asked and whom nobody else asks.
    fn tell_to_end(&mut self, now: Instant) {
        let family = self.family();
        let signal = self.stop_signal();
        let last_call = LAST_CALL.min(Duration::from_millis(self.spec.stop_grace_ms / 2));
        let stage = match self.main {
            _ if self.kill_at.is_some_and(|at| at <= now + last_call) => Stage::Last,
            Some(_) => Stage::Asked,
            None if self.passed_on_at.is_some_and(|at| at > now) => Stage::Ended,
            None => Stage::Orphaned,
        };
        let passes_on = |pid| passes_on(pid, signal);
        for process in untold(&family, self.shim.pid, self.first, stage, &self.told, passes_on) {
            let _ = process.signal(signal);
            self.told.insert(process);
        }
        if let (true, Some(main)) = (family.is_empty(), self.main) {
            // The system does not say who is there, but for the group.
            let _ = process::signal_group(main.pid, signal);
        }
        self.tell_at = Some(now + TELL_AGAIN);
    }

    /// All processes that the instance consists of.
    fn family(&self) -> Vec<Descendant> {
        let mut family = process::descendants(self.shim.pid);
        if self.spec.is_alone {
            family.retain(|one| Some(one.process) == self.main);
        }
        family
    }

    /// What the first process left behind when it ended by itself: nobody watches over it, so it ends, too.
    fn end_the_rest(&mut self, now: Instant) {
        let has_failed = !matches!(&self.exit, Some(ExitRecord { cause: ExitCause::Code(0), .. }));
        if !has_failed && self.told.is_empty() {
            let family = self.family();
            let names = family.iter().filter_map(|one| process::name(one.process.pid));
            let names: Vec<String> = names.collect();
            if !names.is_empty() {
                self.log.notice(now_us(), &left_behind(&names));
            }
        }
        self.tell_to_end(now);
        // It serves no more.
        self.tell_daemons();
    }

    fn reap(&mut self) -> io::Result<()> {
        let mut ended = None;
        while !self.childless {
            match reap::any()? {
                ReapOutcome::Child(pid, end) if self.main.is_some_and(|main| main.pid == pid) => {
                    self.main = None;
                    let cause = self.cause(end);
                    self.on_exit(cause);
                    self.childless = self.spec.is_alone;
                    ended = Some(end);
                }
                ReapOutcome::Child(..) => {}
                ReapOutcome::NoChildren => self.childless = true,
                ReapOutcome::StillRunning => break,
            }
        }
        // Most programs leave nothing behind, and nobody should hear that they did.
        if let (Some(end), false) = (ended, self.childless) {
            self.on_left(end, Instant::now());
        }
        Ok(())
    }

    /// Sees to what the first process left behind.
    fn on_left(&mut self, end: ChildExit, now: Instant) {
        if self.stop.is_some() {
            self.passed_on_at = matches!(end, ChildExit::Code(_)).then(|| now + PASSED_ON);
            self.tell_at = Some(now);
        } else {
            let grace = Duration::from_millis(self.spec.stop_grace_ms).min(LEFT_MAX);
            self.kill_at = Some(now + grace);
            self.tell_at = Some(now + FOLLOW);
            if self.spec.is_service || end != ChildExit::Code(0) {
                // It serves no more.
                self.tell_daemons();
            }
        }
    }

    fn cause(&self, end: ChildExit) -> ExitCause {
        match (&self.stop, end) {
            (Some(StopReason::Probe(answer)), _) => ExitCause::Probe(answer.clone()),
            (_, ChildExit::Code(code)) => ExitCause::Code(code),
            (_, ChildExit::Signal(signal)) => {
                let by_kernel = signal == Signal::KILL.get() && !self.killed;
                if by_kernel && self.memory_kills.has_grown() {
                    ExitCause::OutOfMemory
                } else {
                    ExitCause::Signal(signal)
                }
            }
        }
    }

    fn on_exit(&mut self, cause: ExitCause) {
        let asked = matches!(self.stop, Some(StopReason::Asked));
        self.exit = Some(ExitRecord { cause, asked, at_ms: now_ms() });
        self.record_at = Some(Instant::now());
    }

    fn next_time(&self) -> Option<Instant> {
        let orphan_at = self.orphan_at();
        let look_at = self.main.and(self.memory_kills.next_look());
        let unfinished_at = self.log.next_flush();
        [self.kill_at, self.tell_at, orphan_at, self.record_at, look_at, unfinished_at]
            .into_iter()
            .flatten()
            .min()
    }

    fn orphan_at(&self) -> Option<Instant> {
        let after = Duration::from_millis(self.spec.orphan_after_ms?);
        if self.stop.is_some() || self.ended { None } else { Some(self.alone_since? + after) }
    }

    fn on_time(&mut self, now: Instant) {
        if self.orphan_at().is_some_and(|at| at <= now) {
            self.begin_stop(StopReason::Asked, None);
        }
        if self.kill_at.is_some_and(|at| at <= now) {
            self.kill_all();
            self.kill_at = (!self.childless).then(|| now + KILL_AGAIN);
        }
        if self.tell_at.is_some_and(|at| at <= now) && !self.childless {
            if self.stop.is_some() { self.tell_to_end(now) } else { self.end_the_rest(now) }
        }
        if let (Some(at), Some(exit)) = (self.record_at, &self.exit)
            && at <= now
        {
            let written = self.directory.write_exit(exit);
            // Where the directory is gone, nobody will ever read it.
            let may_pass = written.is_err_and(|error| error.kind() != io::ErrorKind::NotFound);
            self.record_at = may_pass.then(|| now + RECORD_AGAIN);
        }
        self.memory_kills.look(now);
        self.log.flush_partial(now_us(), now);
    }

    /// Kills everything that the instance consists of.
    fn kill_all(&mut self) {
        if self.childless {
            return;
        }
        let is_asked = matches!(self.stop, Some(StopReason::Asked));
        if is_asked && !std::mem::replace(&mut self.kill_told, true) {
            // Else nobody would know why a database finds its files as after a crash. That may have run below a
            // program that ended sooner.
            self.log.notice(now_us(), if self.hurries { KILLED_SOONER } else { KILLED });
        }
        if let Some(main) = self.main {
            self.killed = true;
            let _ = process::signal_group(main.pid, Signal::KILL);
        }
        if let Some(cgroup) = &self.cgroup {
            let _ = cgroup.kill();
        }
        // Those that left the group, too: orphans come to us.
        for descendant in self.family() {
            let _ = descendant.process.signal(Signal::KILL);
        }
    }

    fn stop_signal(&self) -> Signal {
        Signal::new(self.spec.stop_signal).unwrap_or(Signal::TERM)
    }

    /// Once nothing of the instance is left: the rest of its output, and the news.
    fn end_if_over(&mut self) {
        if self.ended || !self.childless || self.exit.is_none() {
            return;
        }
        // Nobody can print any more, so this ends. A descriptor that was handed to a process
        // elsewhere is not waited for.
        while self.outputs.drain(&mut self.log) {}
        self.log.finish(now_us());
        if let Some(cgroup) = &self.cgroup {
            let _ = cgroup.remove_within(REMOVE_MAX);
        }
        (self.kill_at, self.tell_at) = (None, None);
        // Whoever hears of the end may start the next one.
        self.data = None;
        self.ended = true;
        self.tell_daemons();
    }

    fn tell_log_trouble(&mut self) {
        if self.log.last_error() != self.told_trouble.as_deref() {
            self.told_trouble = self.log.last_error().map(str::to_owned);
            self.tell_daemons();
        }
    }

    fn tell_daemons(&mut self) {
        let reply = Reply::Status { status: self.status() };
        self.clients.iter_mut().filter(|client| client.is_daemon()).for_each(|client| {
            client.send(&reply);
        });
    }

    fn status(&self) -> ShimStatus {
        ShimStatus {
            instance: self.spec.instance.clone(),
            shim: self.shim.into(),
            process: self.main.map(Into::into),
            started_ms: self.started_ms,
            stopping: self.stop.is_some(),
            exit: if self.ended { self.exit.clone() } else { None },
            dropped_lines: self.log.dropped(),
            log_trouble: self.log.last_error().map(str::to_owned),
        }
    }
}

/// How often the kernel killed for want of memory: in the instance's control group where that is
/// counted, else anywhere on the machine.
struct MemoryKills {
    cgroup: Option<Cgroup>,
    before: Option<u64>,
    /// When to forget older ones; `None` where they can only be the instance's.
    look_at: Option<Instant>,
}

impl MemoryKills {
    fn now(cgroup: Option<Cgroup>) -> Self {
        let own = cgroup.as_ref().and_then(Cgroup::out_of_memory_kills).is_some();
        let look_at = (!own).then(|| Instant::now() + MEMORY_LOOK);
        let mut this = Self { cgroup: cgroup.filter(|_| own), before: None, look_at };
        this.before = this.count();
        this
    }

    fn next_look(&self) -> Option<Instant> {
        self.look_at
    }

    fn look(&mut self, now: Instant) {
        if self.look_at.is_some_and(|at| at <= now) {
            self.before = self.count();
            self.look_at = Some(now + MEMORY_LOOK);
        }
    }

    fn has_grown(&self) -> bool {
        self.count() > self.before
    }

    fn count(&self) -> Option<u64> {
        match &self.cgroup {
            Some(cgroup) => cgroup.out_of_memory_kills(),
            None => process::out_of_memory_kills(),
        }
    }
}
