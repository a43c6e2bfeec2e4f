//! The serialization of service specifications.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_spec::{
    Artifact, Autoscale, Build, CatalogListing, Container, ExternalSource, FileSource, Health,
    Kind, Need, NeedCondition, Placement, Port, Probe, ProbeAction, Protocol, Reload, Resilience,
    Resources, Restart, RestartWhen, RolloutPolicy, Service, Stop, TaskSchedule, Template,
    TemplateSegment, UpdateOrder,
};

use super::config::{is_roll, roll};
use super::{FIRST_FORMAT, HasRepr, fields, words};

fields!(Service {
    name: String,
    kind: Kind,
    run: Vec<Template>,
    dir: PathBuf,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    data: Option<Template>,
    build: Option<Build>,
    instances: u32,
    ports: Vec<Port>,
    needs: Vec<Need>,
    env: BTreeMap<String, Template>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    env_files: Vec<PathBuf>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    files: BTreeMap<String, FileSource>,
    #[serde(default = "roll", skip_serializing_if = "is_roll")]
    reload: Reload,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    watch: Vec<PathBuf>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    close_stdin: bool,
    health: Health,
    restart: Restart,
    stop: Stop,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    update_order: Option<UpdateOrder>,
} optional {
    resilience: Resilience,
    container: Option<Box<Container>>,
    artifact: Option<Artifact>,
    resources: Resources,
    merge_otel_env: bool,
    place: Placement,
    external: Option<ExternalSource>,
    consul: Option<CatalogListing>,
    update_parallel: Option<u32>,
    rollout: Option<RolloutPolicy>,
    autoscale: Option<Autoscale>,
    schedule: Option<TaskSchedule>,
    singleton: bool,
});

fields!(CatalogListing { name: String } optional { tags: Vec<String> });

fields!(ExternalSource { consul: String } optional { tag: Option<String> });

fields!(Placement {} optional {
    require: Vec<String>,
    spread: Option<String>,
    architecture: Option<String>,
    per_node: bool,
});

/// Returns the oldest format that can represent a service. A release that ignored the additions of
/// format 2 would run two instances on the same files, or use the wrong user, variables or probes.
pub(super) fn required_format(service: &Service) -> u32 {
    if service.update_parallel.is_some()
        || service.rollout.is_some()
        || service.autoscale.is_some()
        || service.schedule.is_some()
        || service.singleton
    {
        return super::ROLLOUT_FORMAT;
    }
    if service.is_meshed() {
        return 9;
    }
    if service.external.is_some() || service.consul.is_some() {
        return 8;
    }
    let pulls_on_node = service.image().is_some_and(|image| image.node_pull.is_some());
    if service.place != Placement::default() || service.is_relocated() || pulls_on_node {
        return 7;
    }
    if needs_format_6(service) {
        return 6;
    }
    if service.resilience != Resilience::default() {
        return 5;
    }
    if service.uses_configs_or_secrets() {
        return 4;
    }
    if service.close_stdin {
        return 3;
    }
    let Health { ready, live, start } = &service.health;
    let mut probes = [ready, live, start].into_iter().flatten();
    let mut templates = service.run.iter().chain(service.env.values());
    let needs_format_2 = service.data.is_some()
        || service.update_order.is_some()
        || !service.env_files.is_empty()
        || service.user.is_some()
        || !service.watch.is_empty()
        || service.restart.tries.is_some()
        || probes.any(|probe| {
            matches!(probe.action, ProbeAction::Exec { .. } | ProbeAction::Grpc { .. })
        })
        || templates.any(|text| {
            text.segments.iter().any(|part| matches!(part, TemplateSegment::Env { .. }))
        });
    if needs_format_2 { 2 } else { FIRST_FORMAT }
}

fn needs_format_6(service: &Service) -> bool {
    const EARLIER_SIGNALS: [&str; 9] =
        ["ABRT", "ALRM", "HUP", "INT", "KILL", "QUIT", "TERM", "USR1", "USR2"];
    let Health { ready, live, start } = &service.health;
    let mut probes = [ready, live, start].into_iter().flatten();
    service.container.is_some()
        || service.artifact.is_some()
        || service.merge_otel_env
        || !EARLIER_SIGNALS.contains(&service.stop.signal.as_str())
        || service.resources != Resources::default()
        || service.restart.when != RestartWhen::Always
        || service.ports.iter().any(|port| !port.publish.is_empty())
        || probes.any(|probe| matches!(probe.action, ProbeAction::ExecArgs { .. }))
}

words!(UpdateOrder {
    StartFirst = "start-first",
    StopFirst = "stop-first",
});

words!(Kind {
    Service = "service",
    Task = "task",
});

fields!(Build { command: String, timeout: Duration });

fields!(Port {
    name: String,
    number: Option<u16>,
    protocol: Protocol,
} optional {
    publish: Vec<SocketAddr>,
});

words!(Protocol {
    Grpc = "grpc",
    Http = "http",
    Tcp = "tcp",
});

fields!(Need { service: String, condition: NeedCondition });

words!(NeedCondition {
    Done = "done",
    Ready = "ready",
    Started = "started",
});

fields!(Health {
    ready: Option<Probe>,
    live: Option<Probe>,
    start: Option<Probe>,
});

fields!(Probe {
    action: ProbeAction,
    #[serde(rename = "every")]
    interval: Duration,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "every_given")]
    interval_is_explicit: bool,
    timeout: Duration,
    #[serde(rename = "fails")]
    failure_threshold: u32,
    grace: Duration,
});

/// The check that a probe performs.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ProbeAction"))]
#[serde(rename_all = "kebab-case")]
pub enum ProbeActionRepr {
    Exec { command: String },
    ExecArgs { args: Vec<String> },
    Grpc { port: String, service: String },
    Http { port: String, path: String },
    Log { pattern: String },
    Tcp { port: String },
}

impl HasRepr for ProbeAction {
    type Repr = ProbeActionRepr;

    fn to_repr(&self) -> ProbeActionRepr {
        match self.clone() {
            Self::Exec { command } => ProbeActionRepr::Exec { command },
            Self::ExecArgs { args } => ProbeActionRepr::ExecArgs { args },
            Self::Grpc { port, service } => ProbeActionRepr::Grpc { port, service },
            Self::Http { port, path } => ProbeActionRepr::Http { port, path },
            Self::Log { pattern } => ProbeActionRepr::Log { pattern },
            Self::Tcp { port } => ProbeActionRepr::Tcp { port },
        }
    }

    fn from_repr(repr: ProbeActionRepr) -> Self {
        match repr {
            ProbeActionRepr::Exec { command } => Self::Exec { command },
            ProbeActionRepr::ExecArgs { args } => Self::ExecArgs { args },
            ProbeActionRepr::Grpc { port, service } => Self::Grpc { port, service },
            ProbeActionRepr::Http { port, path } => Self::Http { port, path },
            ProbeActionRepr::Log { pattern } => Self::Log { pattern },
            ProbeActionRepr::Tcp { port } => Self::Tcp { port },
        }
    }
}

fields!(Restart {
    backoff_min: Duration,
    backoff_max: Duration,
    reset: Duration,
    ok_exit: Vec<i32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tries: Option<u32>,
} optional {
    when: RestartWhen,
});

words!(RestartWhen {
    Always = "always",
    Never = "never",
    OnFailure = "on-failure",
});

fields!(Stop { signal: String, grace: Duration });
