//! The specification of an app: its services, routes, subscriptions, sagas and schedules.
//!
//! An [`App`] is validated and has every default filled in. `synod-manifest` parses it from
//! `app.toml`. Crates that only use the types depend on this crate and not on the parser.

mod app;
mod autoscale;
mod config;
mod config_usage;
mod container;
mod conventions;
mod install;
mod listener;
mod mesh;
pub mod opentelemetry;
mod path;
mod placement;
mod policy;
mod probe;
mod relocation;
mod rollout;
mod route;
mod scheme;
mod service;
mod task_schedule;
mod template;

pub use app::{
    App, Build, CatalogListing, ExternalSource, Health, Kind, Need, NeedCondition, OnDead, Overlap,
    Port, Probe, ProbeAction, Protocol, Restart, RestartWhen, Retention, SagaAction, SagaSpec,
    SagaStep, Schedule, Service, StartAt, Stop, Subscription, UpdateOrder,
};
pub use autoscale::Autoscale;
pub use config::{
    ConfigFormat, ConfigSource, ConfigSpec, FileSource, Reload, SecretSource, check_file_name,
};
pub use container::{
    Artifact, Container, Dockerfile, DockerfileBuild, Image, ImageSource, Mount, MountSource,
    NetworkMode, NodePull, Resources,
};
pub use conventions::{DATA_PATH, FENCING_TOKEN_VARIABLE, FILES_PATH, RUN_VARIABLE, variable_name};
pub use install::is_install_only;
pub use listener::Listener;
pub use mesh::{AllowRule, EgressRule, Mesh, MeshMode};
pub use path::resolve_path;
pub use placement::Placement;
pub use policy::{
    ApiKeyAuth, Auth, AuthEndpoint, Balance, Breaker, Cors, ForwardAuth, HeaderChanges, JwtAuth,
    JwtKeys, Policies, RateKey, RateLimit, Resilience, Retry,
};
pub use probe::ProbeRole;
pub use relocation::{NODE_DIR, PROJECT_DIR, path_on_node};
pub use rollout::{BasisPoints, Gate, RolloutPolicy};
pub use route::{
    AggregatePart, DirectResponse, ROUTE_TIMEOUT, Redirect, Rewrite, Route, RouteAction,
    RouteConditions, RouteTarget, RouteTls, ServicePort, StickyKey,
};
pub use task_schedule::{RunOverlap, TaskSchedule};
pub use template::{EndpointPart, Template, TemplateSegment};
