//! The request and response types of the REST API, shared by the server and the client.
//!
//! A type whose name ends in `Params` is a query string. Types that a lower crate already defines, such as
//! `synod_jobs::AppStatus`, are used as they are.
//!
//! Doc comments and schema names appear in `docs/openapi.json`. The client also talks to older daemons, so a new
//! response field needs a serde default, and a new request field must be omitted while it is unused.

mod access;
mod apps;
mod certificates;
mod cluster;
mod config;
mod console;
mod daemon;
mod events;
mod health;
mod join;
mod mesh;
mod node_checks;
mod nodes;
mod problem;
mod releases;
mod sagas;
mod secrets;
mod service_commands;
mod services;
mod subscriptions;
mod telemetry;
mod usage;
mod watchers;

pub use access::{AccessTokenBody, AccessTokenInfo, AccessTokenList, LoginInfo};
pub use apps::{
    AffectedServices, AppliedManifest, ApplyBody, ApplyRequest, PendingWork, QuotaUsage,
    RestartBody, ServiceUrls, VolumeList,
};
pub use certificates::{CaCertificate, CertificateList, CertificateParams};
pub use cluster::{
    ClusterMember, InvitationResponse, LeaderResponse, LeaderTransfer, MemberAddition, MemberList,
    MemberParams, MemberStatus, MemberUpdate, RevisionSkip, SlowWriteTiming, WITHOUT_QUORUM_HEADER,
};
pub use config::{
    ConfigChangeResponse, ConfigDetails, ConfigHistory, ConfigList, ConfigOverview,
    ConfigRollbackBody, ConfigSetBody, ConfigVersionInfo, ConfigVersionParams,
};
pub use console::{ConsoleLink, ConsoleRole, ConsoleUser};
pub use daemon::{
    DaemonHealth, DaemonInfo, RejectedObject, ShutdownParams, ShutdownResponse, VersionResponse,
};
pub use events::{
    CancelTimerParams, EventPage, EventParams, EventPositions, PublishResult, RawEvent, TimerPage,
    TimerParams,
};
pub use health::{CertificateExpiry, CheckedMember, ClusterHealth, DiskSpace, MemberHealthReport};
pub use join::{JoinTokenBody, JoinTokenResponse};
pub use mesh::{
    MeshCalls, MeshReport, MeshReportMode, MeshSuggestion, MeshTargetRules, MeshVerdict,
};
pub use node_checks::{BlockedPort, MissingNodes, NodeCheckParams, NodeChecks, NodeFacts};
pub use nodes::{DataChange, DataSlotList, DataTargetParams, NodeList, NodeRemovalParams};
pub use problem::ProblemDocument;
pub use releases::{ReleaseDiffParams, ReleaseList, RollbackBody, RollbackResponse};
pub use sagas::{SagaDecision, SagaDecisionDetails, SagaList, SagaListParams, SagaWaitParams};
pub use secrets::{
    RootKeyRotationBody, SecretChangeResponse, SecretHistory, SecretList, SecretNoteParams,
    SecretOverview, SecretValueBody,
};
pub use service_commands::{
    PromoteBody, RolloutChange, RunBody, RunResponse, ScaleBody, ScaleResponse,
};
pub use services::{RegistrationList, ServiceParams};
pub use subscriptions::{
    AckBody, DeadLetterAction, DeadLetterDecision, DeadLetterList, DeadLetterParams, EventPosition,
    LateAcks, PositionRepr, ProjectionChange, SkipRequest, SubscriptionList, SubscriptionMove,
};
pub use synod_fleet::{NodeChange, NodeSummary};
pub use synod_routing::{ExplainRequest, RouteExplanation};
pub use telemetry::{
    LogLineParams, LogRecordParams, MetricList, MetricParams, TelemetryResult, TimelineParams,
    TimelineResponse, TraceDetails, TraceParams,
};
pub use usage::{InstanceUsageReport, ServiceUsage, UsageParams, UsageSnapshot};
pub use watchers::{WatchList, WatchedRange};
