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

use crate::background::background_notice;
use crate::client::ShimClient;
use crate::exec_error::describe_exec_error;
use crate::instance_directory::{ExitRecord, InstanceDirectory, StartRecord};
use crate::outputs::OutputPipes;
use crate::protocol::{ClientRole, PROTOCOL, ShimRequest, ShimResponse, ShimStatus, StopReason};
use crate::spec::ShimSpec;
use crate::stop_signal::{StopStage, forwards_signal, signal_targets};

/// From one kill to the next, while something is left.
const KILL_INTERVAL: Duration = Duration::from_millis(50);
/// From one look for processes that nobody has told to end to the next. They come to us unannounced.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(500);
/// What a program that ended in order has passed on to others arrives within this time.
const FORWARDING_DELAY: Duration = Duration::from_secs(1);
/// How long before the kill everybody is told who was not told by us.
const FINAL_SIGNAL_LEAD: Duration = Duration::from_secs(2);
/// How long helpers may take to follow a program that ended by itself before they count as left behind. One
/// may still pass on its last words, such as `tee`.
const HELPER_EXIT_DELAY: Duration = Duration::from_millis(500);
/// How long what a program left behind may take to end: the next instance waits for it.
const LEFTOVER_GRACE_MAX: Duration = Duration::from_secs(10);
/// From one attempt to write down the end to the next.
const RECORD_RETRY_DELAY: Duration = Duration::from_millis(250);
/// How long the kernel may hold an emptied control group.
const CGROUP_REMOVE_TIMEOUT: Duration = Duration::from_millis(100);
/// How far back a kill for want of memory may lie to have been this instance's, where the kernel
/// counts them for the whole machine only.
const OOM_WINDOW: Duration = Duration::from_secs(30);

/// What the log says of one that did not end in time.
const KILLED_NOTICE: &str = "killed, since it had not ended when its time to stop was over; `stop.grace` gives it \
                      more, and `stop.signal` asks it in another way";
/// What the log says of one that somebody did not want to wait for.
const KILLED_EARLY_NOTICE: &str =
    "killed before its time to stop was over, as whoever stopped it wanted";

/// An instance and all that is waited for on its behalf.
pub(crate) struct ShimSupervisor {
    spec: ShimSpec,
    directory: InstanceDirectory,
    signals: SignalPipe,
    listener: UnixListener,
    clients: Vec<ShimClient>,
    outputs: OutputPipes,
    log: LogWriter,
    cgroup: Option<Cgroup>,
    /// The directory that the instance owns, until nothing of it is left.
    data: Option<DirectoryLock>,
    shim: Process,
    started_ms: u64,
    /// The instance's first process until it was reaped.
    main: Option<Process>,
    /// That process's group.
    main_group: u32,
    /// The end to write of the instance's standard input: it ends when this is closed.
    _input: Option<OwnedFd>,
    stop: Option<StopReason>,
    /// Whether we sent KILL while `main` ran.
    killed: bool,
    /// Whether the log tells of a kill.
    kill_logged: bool,
    /// When to kill all that is left.
    kill_at: Option<Instant>,
    /// Whether that is sooner than the manifest says.
    grace_shortened: bool,
    /// Who was told to end.
    signalled: BTreeSet<Process>,
    /// When to look whom else to tell.
    signal_at: Option<Instant>,
    /// Until when those that the first process has told may not know yet.
    forwarding_until: Option<Instant>,
    /// Since when no daemon is connected.
    disconnected_since: Option<Instant>,
    exit: Option<ExitRecord>,
    /// When to write `exit` down; `None` once it is, or before there is one.
    record_at: Option<Instant>,
    /// Whether no child is left.
    childless: bool,
    /// Whether everything is over and was told.
    finished: bool,
    /// Whether a daemon has seen to that.
    acknowledged: bool,
    oom_kills: OomKillCounter,
    /// What the daemons were last told about the log.
    reported_log_error: Option<String>,
}

#[derive(Clone, Copy)]
enum PollSource {
    Client(usize),
    Listener,
    Output,
    Signals,
}

impl ShimSupervisor {
    /// Starts the instance. Its failing to start is not an error here: it is how it ended.
    pub(crate) fn start(
        spec: ShimSpec,
        daemon: File,
        data: Option<DirectoryLock>,
    ) -> io::Result<Self> {
        let directory = InstanceDirectory::from_path(spec.directory.clone());
        let signals = SignalPipe::install(&[Signal::CHLD, Signal::INT, Signal::TERM])?;
        let _ = fs::remove_file("shim.sock");
        let listener = UnixListener::bind("shim.sock")?;
        listener.set_nonblocking(true)?;
        let (outputs, [stdout, stderr]) = OutputPipes::new()?;
        let (stdin, input) = match spec.open_input {
            true => spawn::pipe().map(|(read, write)| (Some(read), Some(write)))?,
            false => (None, None),
        };
        let credentials: Option<UserCredentials> = spec.credentials.clone().map(Into::into);
        if let Some(UserCredentials { user, group, .. }) = &credentials {
            // So that it can open them by name too, as /dev/stderr.
            for pipe in [&stdout, &stderr] {
                fchown(pipe, Some(*user), Some(*group))?;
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
            clients: vec![ShimClient::new(daemon, Some(ClientRole::Daemon))?],
            outputs,
            log,
            oom_kills: OomKillCounter::new(cgroup.clone()),
            cgroup,
            data,
            shim: Process::current()?,
            started_ms: now_ms(),
            main: None,
            main_group: 0,
            _input: input,
            stop: None,
            killed: false,
            kill_logged: false,
            kill_at: None,
            grace_shortened: false,
            signalled: BTreeSet::new(),
            signal_at: None,
            forwarding_until: None,
            disconnected_since: None,
            exit: None,
            record_at: None,
            childless: false,
            finished: false,
            acknowledged: false,
            reported_log_error: None,
            spec,
        };
        match spawn.start(ChildStdio { stdin, stdout, stderr }, this.data.as_ref()) {
            Ok(pid) => this.on_started(pid),
            Err(error) => {
                let reason = describe_exec_error(&this.spec.program, &error);
                this.childless = true;
                this.on_exit(ExitCause::StartFailed(reason));
            }
        }
        this.notify_daemons();
        Ok(this)
    }

    /// Runs until the instance has ended and its end is known. Returns the spec of a program that a daemon needs when
    /// it failed and there is none to start it again.
    pub(crate) fn run(mut self) -> io::Result<Option<ShimSpec>> {
        loop {
            self.reap()?;
            self.run_timers(Instant::now());
            self.finish_if_exited();
            let needs_restart = self.needs_restart();
            let awaits_daemon = needs_restart && self.clients.iter().any(ShimClient::is_daemon);
            if self.finished && self.record_at.is_none() && !awaits_daemon {
                let _ = fs::remove_file("shim.sock");
                if !needs_restart {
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
    fn needs_restart(&self) -> bool {
        let has_failed =
            self.exit.as_ref().is_some_and(|exit| !matches!(exit.cause, ExitCause::Code(0)));
        self.spec.main_process_only && has_failed && self.stop.is_none() && !self.acknowledged
    }

    fn wait(&mut self) -> io::Result<()> {
        let mut sources = vec![PollSource::Signals, PollSource::Listener];
        let mut interests = vec![
            PollInterest::read(self.signals.as_fd()),
            PollInterest::read(self.listener.as_fd()),
        ];
        for descriptor in self.outputs.descriptors() {
            sources.push(PollSource::Output);
            interests.push(PollInterest::read(descriptor));
        }
        for (index, client) in self.clients.iter().enumerate() {
            sources.push(PollSource::Client(index));
            interests.push(client.interest());
        }
        let timeout =
            self.next_deadline().map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let ready = poll::wait(&interests, timeout)?;
        for (source, ready) in sources.into_iter().zip(ready) {
            if ready.readable || ready.writable {
                self.on_ready(source)?;
            }
        }
        self.clients.retain(ShimClient::is_open);
        let has_daemon = self.clients.iter().any(ShimClient::is_daemon);
        self.disconnected_since =
            if has_daemon { None } else { self.disconnected_since.or(Some(Instant::now())) };
        Ok(())
    }

    fn on_ready(&mut self, source: PollSource) -> io::Result<()> {
        match source {
            PollSource::Client(index) => {
                self.clients[index].flush();
                for request in self.clients[index].receive() {
                    self.on_request(index, request);
                }
            }
            PollSource::Listener => {
                while let Ok((stream, _)) = self.listener.accept() {
                    self.clients.push(ShimClient::new(stream, None)?);
                }
            }
            PollSource::Output => {
                self.outputs.drain(&mut self.log);
                self.report_log_error();
            }
            PollSource::Signals => {
                let stop_signals = [Signal::INT, Signal::TERM];
                if self.signals.drain()?.iter().any(|signal| stop_signals.contains(signal)) {
                    self.request_stop(StopReason::Requested, None);
                }
            }
        }
        Ok(())
    }

    fn on_request(&mut self, client: usize, request: ShimRequest) {
        match request {
            ShimRequest::Hello { protocol, role } if protocol >= PROTOCOL => {
                self.clients[client].role = Some(role);
                let status = self.status();
                self.clients[client].send(&ShimResponse::Hello { protocol: PROTOCOL, status });
            }
            ShimRequest::Hello { protocol, .. } => {
                let reason = format!("protocol {protocol} is older than this shim's, {PROTOCOL}");
                self.clients[client].send(&ShimResponse::Refused { reason });
                self.clients[client].close();
            }
            _ if self.clients[client].role.is_none() => {
                let reason = "say hello first".to_owned();
                self.clients[client].send(&ShimResponse::Refused { reason });
            }
            ShimRequest::Forget => {
                if self.finished {
                    (self.record_at, self.acknowledged) = (None, true);
                }
            }
            ShimRequest::Signal { signal } => {
                if let (Some(main), Some(signal)) = (self.main, Signal::new(signal)) {
                    let _ = process::signal_group(main.pid, signal);
                }
            }
            ShimRequest::Status => {
                let status = self.status();
                self.clients[client].send(&ShimResponse::Status { status });
            }
            ShimRequest::Stop { grace_ms, reason } => {
                self.request_stop(reason, grace_ms.map(Duration::from_millis));
                let status = self.status();
                self.clients[client].send(&ShimResponse::Status { status });
            }
        }
    }

    fn on_started(&mut self, pid: u32) {
        // It can't be gone: nobody has reaped it. One that has ended already has no start time.
        let main = Process::find(pid).unwrap_or(Process { pid, start: 0 });
        (self.main, self.main_group) = (Some(main), pid);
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
    fn request_stop(&mut self, reason: StopReason, grace: Option<Duration>) {
        let default_grace = Duration::from_millis(self.spec.stop_grace_ms);
        let grace = grace.unwrap_or(default_grace);
        let kill_at = Instant::now() + grace;
        if self.kill_at.is_none_or(|deadline| kill_at < deadline) {
            self.kill_at = Some(kill_at);
            self.grace_shortened = grace < default_grace;
        }
        if self.stop.is_some() {
            return;
        }
        self.stop = Some(reason);
        if !grace.is_zero() {
            self.send_stop_signal(Instant::now());
        }
        self.notify_daemons();
    }

    /// Asks those to end who were not asked and whom nobody else asks.
    fn send_stop_signal(&mut self, now: Instant) {
        let descendants = self.descendants();
        let signal = self.stop_signal();
        let lead = FINAL_SIGNAL_LEAD.min(Duration::from_millis(self.spec.stop_grace_ms / 2));
        let stage = match self.main {
            _ if self.kill_at.is_some_and(|deadline| deadline <= now + lead) => StopStage::Final,
            Some(_) => StopStage::MainRunning,
            None if self.forwarding_until.is_some_and(|deadline| deadline > now) => {
                StopStage::MainExited
            }
            None => StopStage::Orphaned,
        };
        let forwards = |pid| forwards_signal(pid, signal);
        for process in signal_targets(
            &descendants,
            self.shim.pid,
            self.main_group,
            stage,
            &self.signalled,
            forwards,
        ) {
            let _ = process.signal(signal);
            self.signalled.insert(process);
        }
        if let (true, Some(main)) = (descendants.is_empty(), self.main) {
            // The system does not say who is there, but for the group.
            let _ = process::signal_group(main.pid, signal);
        }
        self.signal_at = Some(now + SIGNAL_INTERVAL);
    }

    /// All processes that the instance consists of.
    fn descendants(&self) -> Vec<Descendant> {
        let mut descendants = process::descendants(self.shim.pid);
        if self.spec.main_process_only {
            descendants.retain(|child| Some(child.process) == self.main);
        }
        descendants
    }

    /// What the first process left behind when it ended by itself: nobody watches over it, so it ends, too.
    fn stop_leftovers(&mut self, now: Instant) {
        let has_failed = !matches!(&self.exit, Some(ExitRecord { cause: ExitCause::Code(0), .. }));
        if !has_failed && self.signalled.is_empty() {
            let descendants = self.descendants();
            let names = descendants.iter().filter_map(|child| process::name(child.process.pid));
            let names: Vec<String> = names.collect();
            if !names.is_empty() {
                self.log.notice(now_us(), &background_notice(&names));
            }
        }
        self.send_stop_signal(now);
        // It serves no more.
        self.notify_daemons();
    }

    fn reap(&mut self) -> io::Result<()> {
        let mut main_exit = None;
        while !self.childless {
            match reap::any()? {
                ReapOutcome::Child(pid, status)
                    if self.main.is_some_and(|main| main.pid == pid) =>
                {
                    self.main = None;
                    let cause = self.cause(status);
                    self.on_exit(cause);
                    self.childless = self.spec.main_process_only;
                    main_exit = Some(status);
                }
                ReapOutcome::Child(..) => {}
                ReapOutcome::NoChildren => self.childless = true,
                ReapOutcome::StillRunning => break,
            }
        }
        // Most programs leave nothing behind, and nobody should hear that they did.
        if let (Some(status), false) = (main_exit, self.childless) {
            self.on_leftovers(status, Instant::now());
        }
        Ok(())
    }

    /// Sees to what the first process left behind.
    fn on_leftovers(&mut self, status: ChildExit, now: Instant) {
        if self.stop.is_some() {
            self.forwarding_until =
                matches!(status, ChildExit::Code(_)).then(|| now + FORWARDING_DELAY);
            self.signal_at = Some(now);
        } else {
            let grace = Duration::from_millis(self.spec.stop_grace_ms).min(LEFTOVER_GRACE_MAX);
            self.kill_at = Some(now + grace);
            self.signal_at = Some(now + HELPER_EXIT_DELAY);
            if self.spec.is_service || status != ChildExit::Code(0) {
                // It serves no more.
                self.notify_daemons();
            }
        }
    }

    fn cause(&self, status: ChildExit) -> ExitCause {
        match (&self.stop, status) {
            (Some(StopReason::Probe(reason)), _) => ExitCause::Probe(reason.clone()),
            (_, ChildExit::Code(code)) => ExitCause::Code(code),
            (_, ChildExit::Signal(signal)) => {
                let by_kernel = signal == Signal::KILL.get() && !self.killed;
                if by_kernel && self.oom_kills.has_increased() {
                    ExitCause::OutOfMemory
                } else {
                    ExitCause::Signal(signal)
                }
            }
        }
    }

    fn on_exit(&mut self, cause: ExitCause) {
        let stop_requested = matches!(self.stop, Some(StopReason::Requested));
        self.exit = Some(ExitRecord { cause, stop_requested, at_ms: now_ms() });
        self.record_at = Some(Instant::now());
    }

    fn next_deadline(&self) -> Option<Instant> {
        let orphan_at = self.orphan_at();
        let reset_at = self.main.and(self.oom_kills.next_reset());
        let flush_at = self.log.next_flush();
        [self.kill_at, self.signal_at, orphan_at, self.record_at, reset_at, flush_at]
            .into_iter()
            .flatten()
            .min()
    }

    fn orphan_at(&self) -> Option<Instant> {
        let after = Duration::from_millis(self.spec.orphan_after_ms?);
        if self.stop.is_some() || self.finished {
            None
        } else {
            Some(self.disconnected_since? + after)
        }
    }

    fn run_timers(&mut self, now: Instant) {
        if self.orphan_at().is_some_and(|deadline| deadline <= now) {
            self.request_stop(StopReason::Requested, None);
        }
        if self.kill_at.is_some_and(|deadline| deadline <= now) {
            self.kill_all();
            self.kill_at = (!self.childless).then(|| now + KILL_INTERVAL);
        }
        if self.signal_at.is_some_and(|deadline| deadline <= now) && !self.childless {
            if self.stop.is_some() { self.send_stop_signal(now) } else { self.stop_leftovers(now) }
        }
        if let (Some(deadline), Some(exit)) = (self.record_at, &self.exit)
            && deadline <= now
        {
            let written = self.directory.write_exit(exit);
            // Where the directory is gone, nobody will ever read it.
            let should_retry = written.is_err_and(|error| error.kind() != io::ErrorKind::NotFound);
            self.record_at = should_retry.then(|| now + RECORD_RETRY_DELAY);
        }
        self.oom_kills.reset_if_due(now);
        self.log.flush_partial(now_us(), now);
    }

    /// Kills everything that the instance consists of.
    fn kill_all(&mut self) {
        if self.childless {
            return;
        }
        let stop_requested = matches!(self.stop, Some(StopReason::Requested));
        if stop_requested && !std::mem::replace(&mut self.kill_logged, true) {
            // Else nobody would know why a database finds its files as after a crash. That may have run below a
            // program that ended sooner.
            self.log.notice(
                now_us(),
                if self.grace_shortened { KILLED_EARLY_NOTICE } else { KILLED_NOTICE },
            );
        }
        if let Some(main) = self.main {
            self.killed = true;
            let _ = process::signal_group(main.pid, Signal::KILL);
        }
        if let Some(cgroup) = &self.cgroup {
            let _ = cgroup.kill();
        }
        // Those that left the group, too: orphans come to us.
        for descendant in self.descendants() {
            let _ = descendant.process.signal(Signal::KILL);
        }
    }

    fn stop_signal(&self) -> Signal {
        Signal::new(self.spec.stop_signal).unwrap_or(Signal::TERM)
    }

    /// Once nothing of the instance is left: the rest of its output, and the news.
    fn finish_if_exited(&mut self) {
        if self.finished || !self.childless || self.exit.is_none() {
            return;
        }
        // Nobody can print any more, so this ends. A descriptor that was handed to a process
        // elsewhere is not waited for.
        while self.outputs.drain(&mut self.log) {}
        self.log.finish(now_us());
        if let Some(cgroup) = &self.cgroup {
            let _ = cgroup.remove_within(CGROUP_REMOVE_TIMEOUT);
        }
        (self.kill_at, self.signal_at) = (None, None);
        // Whoever hears of the end may start the next one.
        self.data = None;
        self.finished = true;
        self.notify_daemons();
    }

    fn report_log_error(&mut self) {
        if self.log.last_error() != self.reported_log_error.as_deref() {
            self.reported_log_error = self.log.last_error().map(str::to_owned);
            self.notify_daemons();
        }
    }

    fn notify_daemons(&mut self) {
        let response = ShimResponse::Status { status: self.status() };
        self.clients.iter_mut().filter(|client| client.is_daemon()).for_each(|client| {
            client.send(&response);
        });
    }

    fn status(&self) -> ShimStatus {
        ShimStatus {
            instance: self.spec.instance.clone(),
            shim: self.shim.into(),
            process: self.main.map(Into::into),
            started_ms: self.started_ms,
            stopping: self.stop.is_some(),
            exit: if self.finished { self.exit.clone() } else { None },
            dropped_lines: self.log.dropped(),
            log_error: self.log.last_error().map(str::to_owned),
        }
    }
}

/// How often the kernel killed for want of memory: in the instance's control group where that is
/// counted, else anywhere on the machine.
struct OomKillCounter {
    cgroup: Option<Cgroup>,
    baseline: Option<u64>,
    /// When to forget older ones; `None` where they can only be the instance's.
    reset_at: Option<Instant>,
}

impl OomKillCounter {
    fn new(cgroup: Option<Cgroup>) -> Self {
        let per_cgroup = cgroup.as_ref().and_then(Cgroup::out_of_memory_kills).is_some();
        let reset_at = (!per_cgroup).then(|| Instant::now() + OOM_WINDOW);
        let mut this = Self { cgroup: cgroup.filter(|_| per_cgroup), baseline: None, reset_at };
        this.baseline = this.count();
        this
    }

    fn next_reset(&self) -> Option<Instant> {
        self.reset_at
    }

    fn reset_if_due(&mut self, now: Instant) {
        if self.reset_at.is_some_and(|deadline| deadline <= now) {
            self.baseline = self.count();
            self.reset_at = Some(now + OOM_WINDOW);
        }
    }

    fn has_increased(&self) -> bool {
        self.count() > self.baseline
    }

    fn count(&self) -> Option<u64> {
        match &self.cgroup {
            Some(cgroup) => cgroup.out_of_memory_kills(),
            None => process::out_of_memory_kills(),
        }
    }
}
