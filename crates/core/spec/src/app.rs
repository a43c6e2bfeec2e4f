//! The types that describe a validated app.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::{
    Artifact, Autoscale, ConfigSpec, Container, FileSource, Listener, Mesh, Placement, Reload,
    Resilience, Resources, RolloutPolicy, Route, SecretSource, TaskSchedule, Template,
};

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
    /// The event subscriptions by name.
    pub subscriptions: BTreeMap<String, Subscription>,
    /// The sagas by name.
    pub sagas: BTreeMap<String, SagaSpec>,
    /// The cron schedules by name.
    pub schedules: BTreeMap<String, Schedule>,
    pub retention: Retention,
    /// The configurations by name.
    pub configs: BTreeMap<String, ConfigSpec>,
    /// The secrets by name.
    pub secrets: BTreeMap<String, SecretSource>,
    /// `None` if the app is outside the mesh.
    pub mesh: Option<Mesh>,
}

/// Limits on an app's stored events. The newest events that fit all limits are kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// Maximum age; `None` for no limit.
    pub age: Option<Duration>,
    /// Maximum total size; `None` for no limit.
    pub bytes: Option<u64>,
    /// Maximum number of events; `None` for no limit.
    pub count: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// The service's name: a DNS label.
    pub name: String,
    pub kind: Kind,
    /// The program and its arguments. A program without a slash is looked up in `PATH`; one with
    /// a slash is relative to `dir`. With an image, this replaces its command, and may be empty.
    pub run: Vec<Template>,
    /// The absolute working directory.
    pub dir: PathBuf,
    /// The absolute path of an instance's data directory. It may contain `${instance.slot}`.
    pub data: Option<Template>,
    pub build: Option<Build>,
    /// In a manifest with `autoscale`, its minimum. In a job, the current count.
    pub instances: u32,
    /// The ports in the order of the manifest; the first is the default one.
    pub ports: Vec<Port>,
    /// Dependencies that must be met before an instance starts.
    pub needs: Vec<Need>,
    /// Variables added to the environment that instances inherit from `synod up`.
    pub env: BTreeMap<String, Template>,
    /// The absolute paths of env files. Later files override earlier ones, and `env` overrides them
    /// all.
    pub env_files: Vec<PathBuf>,
    /// The files below `$SYNOD_FILES`, by relative path. A path may include directories.
    pub files: BTreeMap<String, FileSource>,
    pub reload: Reload,
    /// The user that instances run as; `None` for the daemon's user.
    pub user: Option<String>,
    /// The absolute paths of files and directories that an instance depends on, in addition to
    /// those in `run`.
    pub watch: Vec<PathBuf>,
    /// Whether a service's standard input is at end of file instead of open. Always false for a task, whose input
    /// is never open.
    pub close_stdin: bool,
    /// Whether Synod adds its `OTEL_` variables although the user sets some.
    pub merge_otel_env: bool,
    pub health: Health,
    pub restart: Restart,
    pub stop: Stop,
    /// The update order, if it differs from the default. [`Service::stops_first`] gives the
    /// effective order.
    pub update_order: Option<UpdateOrder>,
    /// The number of instances that an update replaces at once; `None` for one.
    pub update_parallel: Option<u32>,
    pub rollout: Option<RolloutPolicy>,
    pub autoscale: Option<Autoscale>,
    pub schedule: Option<TaskSchedule>,
    /// Whether at most one instance runs, with a fencing token.
    pub singleton: bool,
    /// Applies to calls through the service's stable addresses.
    pub resilience: Resilience,
    /// `None` for a plain process.
    pub container: Option<Box<Container>>,
    pub artifact: Option<Artifact>,
    pub resources: Resources,
    pub place: Placement,
    /// Set for `[external.NAME]`. Such a service has one port, no program and no `instances`.
    pub external: Option<ExternalSource>,
    pub consul: Option<CatalogListing>,
}

/// An additional name under which the Consul catalog lists a service's first port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CatalogListing {
    pub name: String,
    pub tags: Vec<String>,
}

/// Selects the instances of a service that Synod does not run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalSource {
    /// The service's name in the Consul catalog.
    pub consul: String,
    /// A tag that the instances must have.
    pub tag: Option<String>,
}

impl std::fmt::Display for ExternalSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Consul service {:?}", self.consul)?;
        self.tag.iter().try_for_each(|tag| write!(f, " with tag {tag:?}"))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    /// Runs until stopped; an exit is a failure.
    #[default]
    Service,
    /// Runs to completion; an exit code in `ok_exit` means success.
    Task,
}

/// A command that builds a service's program. It runs with `sh -c` in the service's directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Build {
    pub command: String,
    pub timeout: Duration,
}

/// A port that a service listens on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    pub name: String,
    /// The number, or `None` for a free one per instance.
    pub number: Option<u16>,
    pub protocol: Protocol,
    /// The host addresses that relay to this port.
    pub publish: Vec<SocketAddr>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/2 cleartext with prior knowledge.
    Grpc,
    /// HTTP/1.1.
    #[default]
    Http,
    /// Raw TCP.
    Tcp,
}

/// A dependency on another service, which must be met before an instance starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Need {
    pub service: String,
    pub condition: NeedCondition,
}

/// The state that a dependency must reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NeedCondition {
    /// The task, or a service that can finish, succeeded.
    Done,
    /// All desired instances are ready.
    Ready,
    /// All desired instances are running.
    Started,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    /// Readiness probe: the instance gets requests while it passes.
    pub ready: Option<Probe>,
    /// Liveness probe: the instance is restarted when it fails.
    pub live: Option<Probe>,
    /// Startup probe: must pass once before `ready` and `live` run.
    pub start: Option<Probe>,
}

/// A periodic health check of an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    pub action: ProbeAction,
    /// The time between checks; see also [`Health::ready_interval`].
    pub interval: Duration,
    /// Whether the manifest explicitly sets `every` to its default value. An explicit interval also
    /// applies to healthy instances, and only this flag distinguishes that case from an unset
    /// `every`. Jobs stored by the first release lack the flag.
    pub interval_is_explicit: bool,
    pub timeout: Duration,
    /// The number of consecutive failed checks after which the probe fails.
    pub failure_threshold: u32,
    /// The period after startup in which failures are ignored. For `start`, the deadline to pass.
    pub grace: Duration,
}

/// The check that a probe performs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeAction {
    /// The command succeeds. It runs with `sh -c`, in the instance's directory and environment.
    Exec { command: String },
    /// As `Exec`, but without a shell, which an image may lack.
    ExecArgs { args: Vec<String> },
    /// The standard gRPC health service on the port returns `SERVING`.
    Grpc {
        port: String,
        /// The gRPC service to check; empty for the whole server.
        service: String,
    },
    /// `GET path` on the port returns a status from 200 to 399.
    Http {
        port: String,
        /// The path, with its leading slash.
        path: String,
    },
    /// The instance has printed a matching line since it started. Checks stop after the first
    /// match.
    Log { pattern: String },
    /// A connection to the port is accepted.
    Tcp { port: String },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restart {
    /// The delay before the first restart; it doubles with each further failure.
    pub backoff_min: Duration,
    pub backoff_max: Duration,
    /// The uptime after which the backoff resets.
    pub reset: Duration,
    /// Exit codes that mean success. No failure is counted for them.
    pub ok_exit: Vec<i32>,
    /// The maximum number of consecutive failed attempts; `None` for no limit.
    pub tries: Option<u32>,
    pub when: RestartWhen,
}

/// The exits after which a service is started again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RestartWhen {
    #[default]
    Always,
    Never,
    /// Exits that `ok_exit` does not list.
    OnFailure,
}

/// Settings for an instance's graceful shutdown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stop {
    /// The signal's name without `SIG`.
    pub signal: String,
    /// The time between the signal and `SIGKILL`.
    pub grace: Duration,
}

/// The order of steps when a new instance replaces an old one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateOrder {
    /// Starts the new instance, and stops the old one once the new one is ready.
    StartFirst,
    /// Stops the old instance, then starts the new one.
    StopFirst,
}

/// A rule that delivers certain events to a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscription {
    pub name: String,
    /// Event type patterns: `order.*` matches types that start with `order.`, and `*` matches all.
    pub on: Vec<String>,
    /// The endpoint that events are pushed to; `None` for a pull subscription.
    pub to: Option<Listener>,
    /// The ordering attribute: events with the same value are delivered in order. If `None`, all
    /// events are.
    pub key: Option<String>,
    pub from: StartAt,
    /// The timeout for one delivery attempt.
    pub timeout: Duration,
    /// The delay before the first retry; it doubles with each further failure.
    pub backoff_min: Duration,
    pub backoff_max: Duration,
    /// The time after an event's first failure at which retries stop.
    pub give_up: Duration,
    pub on_dead: OnDead,
    /// The maximum number of events in flight.
    pub concurrency: u32,
}

/// The position at which a new subscription starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartAt {
    /// The first event published after the subscription was applied.
    Now,
    /// The oldest retained event.
    Start,
}

/// The effect of a dead letter on later events with the same key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDead {
    /// Continues with the next event.
    Continue,
    /// Blocks the key until an operator resolves the dead letter.
    Hold,
}

/// Steps across services that are undone if a later step fails. Alternatively, a set of related
/// events that services are expected to publish independently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SagaSpec {
    pub name: String,
    /// The event type that starts the saga. If `None`, only requests start it.
    pub on: Option<String>,
    /// The time allowed to reach the pivot step (see [`SagaStep::is_pivot`]), or the end if there
    /// is no pivot. After it, a saga that only expects events is reported as overdue, but
    /// continues.
    pub deadline: Duration,
    /// The steps, in dependency order.
    pub steps: Vec<SagaStep>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SagaStep {
    pub name: String,
    pub action: SagaAction,
    pub undo: Option<Listener>,
    /// The steps that must complete first.
    pub after: Vec<String>,
    /// Whether the saga can no longer be undone once this step may have run.
    pub is_pivot: bool,
    /// The delay before the first retry; it doubles with each further failure.
    pub retry_min: Duration,
    pub retry_max: Duration,
    /// The timeout for one call.
    pub timeout: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SagaAction {
    /// Waits for manual approval, with this prompt.
    Approval(String),
    /// Calls a service.
    Call(Listener),
    /// Expects an event of this type. Never mixed with other actions in one saga.
    Expect(String),
    /// Publishes an event of this type.
    Publish(String),
    /// Runs a child saga.
    Saga(String),
    Sleep(Duration),
    /// Waits for an event of this type that belongs to the saga.
    WaitFor(String),
}

/// Publishes an event on a cron schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    pub name: String,
    pub cron: String,
    /// The IANA time zone in which `cron` is evaluated.
    pub zone: String,
    /// The event type to publish.
    pub event: String,
    pub overlap: Overlap,
}

/// The handling of an occurrence that is due while the previous event is unfinished, or while no
/// daemon runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overlap {
    /// Publishes an event for every occurrence.
    All,
    /// Skips the occurrence. Of several missed occurrences, only the last is published.
    Skip,
}
