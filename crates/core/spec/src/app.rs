//! The checked app: what the rest of Synod works with.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use crate::Template;

/// An app with every default filled in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct App {
    /// The app's name: a DNS label.
    pub name: String,
    /// The absolute path of the manifest.
    pub path: PathBuf,
    /// The services by name.
    pub services: BTreeMap<String, Service>,
    /// The routes by name.
    pub routes: BTreeMap<String, Route>,
    /// Who is told of events, by name.
    pub subscriptions: BTreeMap<String, Subscription>,
    /// Its sagas, by name.
    pub sagas: BTreeMap<String, SagaSpec>,
    /// The events that time brings, by name.
    pub schedules: BTreeMap<String, Schedule>,
    /// How much of its events is kept.
    pub retention: Retention,
}

/// How much of an app's events is kept: the newest ones, within each of these bounds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// How long; `None` for good.
    pub age: Option<Duration>,
    /// Bytes of them; `None` for no bound.
    pub bytes: Option<u64>,
    /// How many; `None` for no bound.
    pub count: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// The service's name: a DNS label.
    pub name: String,
    /// Runs on, or to completion.
    pub kind: Kind,
    /// The program and its arguments. A program without a slash is looked up in `PATH`; one with
    /// a slash is relative to `dir`.
    pub run: Vec<Template>,
    /// The absolute working directory.
    pub dir: PathBuf,
    /// The absolute path of the directory that an instance owns, with the instance's slot left open.
    pub data: Option<Template>,
    /// The command that makes the program.
    pub build: Option<Build>,
    pub instances: u32,
    /// The ports in the order of the manifest; the first is the default one.
    pub ports: Vec<Port>,
    /// What must hold before an instance starts.
    pub needs: Vec<Need>,
    /// The environment that is added to the caller's.
    pub env: BTreeMap<String, Template>,
    /// The absolute paths of files with further variables. `env` wins over them, a later one over an
    /// earlier one.
    pub env_files: Vec<PathBuf>,
    /// Whose rights an instance has; `None` for the daemon's own user.
    pub user: Option<String>,
    /// The absolute paths of files and directories that an instance depends on, beside what `run` names.
    pub watch: Vec<PathBuf>,
    /// Whether a service's standard input is at end of file instead of open. Always false for a task, whose input
    /// is never open.
    pub close_stdin: bool,
    /// When an instance is up to its work.
    pub health: Health,
    /// What follows an exit.
    pub restart: Restart,
    /// How an instance is asked to end.
    pub stop: Stop,
    /// Which of two instances goes first, where it is not the one that usually does:
    /// [`Service::stops_first`] knows.
    pub update_order: Option<UpdateOrder>,
}

/// Runs on, or to completion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    /// Runs until stopped; an exit is a failure.
    #[default]
    Service,
    /// Runs to completion; a good exit is success.
    Task,
}

/// A command that makes a service's program, run in its directory by `sh -c`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Build {
    /// The shell command.
    pub command: String,
    /// When to give up.
    pub timeout: Duration,
}

/// A port that a service listens on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    pub name: String,
    /// The number, or `None` for a free one per instance.
    pub number: Option<u16>,
    /// What is spoken there.
    pub protocol: Protocol,
}

/// What is spoken on a port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/2 cleartext with prior knowledge.
    Grpc,
    /// HTTP/1.1.
    #[default]
    Http,
    /// Bytes.
    Tcp,
}

/// A condition on another service before an instance starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Need {
    pub service: String,
    /// What must hold of it.
    pub condition: NeedCondition,
}

/// What must hold of a needed service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NeedCondition {
    /// The task ended well.
    Done,
    /// Every wanted instance is ready.
    Ready,
    /// Every wanted instance runs.
    Started,
}

/// When an instance is up to its work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    /// Takes requests while it passes.
    pub ready: Option<Probe>,
    /// Is restarted when it fails.
    pub live: Option<Probe>,
    /// Must pass once before `ready` and `live` are asked.
    pub start: Option<Probe>,
}

/// A question to an instance, asked again and again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    pub action: ProbeAction,
    /// From one question to the next; see also [`Health::ready_interval`].
    pub interval: Duration,
    /// Whether the manifest itself gives the default of `every`. It then holds for an instance that is well,
    /// too, as any other value does. What the first release stored does not say it.
    pub interval_is_explicit: bool,
    /// How long an answer may take.
    pub timeout: Duration,
    /// How many failures in a row count as a failure.
    pub failure_threshold: u32,
    /// How long after the start failures do not count. For `start`: the deadline to pass.
    pub grace: Duration,
}

/// How a probe asks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeAction {
    /// The command ends well. It is given to `sh -c`, in the instance's directory and environment.
    Exec {
        /// The shell command.
        command: String,
    },
    /// The standard health service on the port answers `SERVING`.
    Grpc {
        port: String,
        /// The service that is asked about; empty for the whole server.
        service: String,
    },
    /// `GET path` on the port answers 200 to 399.
    Http {
        port: String,
        /// The path, with its leading slash.
        path: String,
    },
    /// A line that matches has been printed since the start. Ends asking once it passed.
    Log { pattern: String },
    /// A connection to the port is accepted.
    Tcp { port: String },
}

/// What follows an exit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restart {
    /// The wait before the first restart; it doubles with each further failure.
    pub backoff_min: Duration,
    pub backoff_max: Duration,
    /// Running this long counts as well again: the next wait is the first one.
    pub reset: Duration,
    /// Exit codes that are good. A service that exits well is restarted without counting it as
    /// failed.
    pub ok_exit: Vec<i32>,
    /// After how many failures in a row a task is given up; `None` for never.
    pub tries: Option<u32>,
}

/// How an instance is asked to end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stop {
    /// The signal's name without `SIG`.
    pub signal: String,
    /// From the signal to the kill.
    pub grace: Duration,
}

/// Which of two instances goes first when one replaces the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateOrder {
    /// The new one starts, and the old one ends when the new one is ready.
    StartFirst,
    /// The old one ends, and then the new one starts.
    StopFirst,
}

/// The `timeout` of a route that states none.
pub const ROUTE_TIMEOUT: Duration = Duration::from_secs(30);

/// A way through the gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    pub name: String,
    /// The host it answers to: exact, or `*.` and a suffix.
    pub host: String,
    /// The path prefix it answers to, by whole segments.
    pub path: String,
    /// Where requests go, by weight.
    pub to: Vec<RouteTarget>,
    /// How long a request may take as a whole. The [default](ROUTE_TIMEOUT) limits only silence.
    pub timeout: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteTarget {
    pub service: String,
    pub port: String,
    /// Its share among the route's targets. All zero is refused.
    pub weight: u32,
}

/// Somebody who is told of events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscription {
    /// The subscription's name.
    pub name: String,
    /// The types of events; `order.*` stands for all that begin with `order.`, `*` for all.
    pub on: Vec<String>,
    /// Where they are sent; `None` when they are pulled.
    pub to: Option<Listener>,
    /// The attribute whose equal values keep events in order; without one all are.
    pub key: Option<String>,
    /// Which event is the first.
    pub from: StartAt,
    /// How long the listener may take for an event.
    pub timeout: Duration,
    /// The wait after a failure; it doubles with each further one.
    pub backoff_min: Duration,
    pub backoff_max: Duration,
    /// How long an event is tried, from its first failure on.
    pub give_up: Duration,
    /// What follows an event that was refused or given up.
    pub on_dead: OnDead,
    /// How many events are on their way at once.
    pub concurrency: u32,
}

/// Where a service takes events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    pub service: String,
    pub port: String,
    /// The path, with its leading slash.
    pub path: String,
}

/// Which event is the first that a new subscription is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartAt {
    /// The first one after the subscription was applied.
    Now,
    /// The first one that is kept.
    Start,
}

/// What follows an event that was refused or given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDead {
    /// The next one of its key.
    Continue,
    /// Nothing of its key, until somebody decides.
    Hold,
}

/// Steps that several services do, and undo when a later one can't be done; or events that several services publish, each
/// for its own reasons, and that belong together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SagaSpec {
    pub name: String,
    /// The type of the events that begin it. Without one, requests do.
    pub on: Option<String>,
    /// How long it may take to reach its pivot, or its end when it has none. One that only expects events is shown after
    /// that, and goes on.
    pub deadline: Duration,
    /// The steps. Each comes after those that it waits for.
    pub steps: Vec<SagaStep>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SagaStep {
    pub name: String,
    pub action: SagaAction,
    pub undo: Option<Listener>,
    /// The steps that have to be done before.
    pub after: Vec<String>,
    /// Whether the saga can't be undone once this may have been done.
    pub is_pivot: bool,
    /// The first wait after a failure; it doubles with each further one.
    pub retry_min: Duration,
    pub retry_max: Duration,
    /// How long a service may take for an answer.
    pub timeout: Duration,
}

/// What a step of a saga does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SagaAction {
    /// Asks a person this.
    Approval(String),
    /// Asks a service.
    Call(Listener),
    /// Expects an event of this type. All steps of such a saga do.
    Expect(String),
    /// Publishes an event of this type.
    Publish(String),
    /// Has another saga done.
    Saga(String),
    /// Lets time pass.
    Sleep(Duration),
    /// Waits for an event of this type that belongs to the saga.
    WaitFor(String),
}

/// Events that time brings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    pub name: String,
    pub cron: String,
    /// The IANA name of the time zone in which it is read.
    pub zone: String,
    /// The type of the events.
    pub event: String,
    /// What becomes of a time that comes too soon.
    pub overlap: Overlap,
}

/// What becomes of a time that comes before the event of the last one is finished, or while no daemon runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overlap {
    /// It has its event all the same.
    All,
    /// It has none. Of several that were missed the last one has.
    Skip,
}
