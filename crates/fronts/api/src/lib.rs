//! The request and response types of the REST API, shared by the server and the client.
//!
//! A type whose name ends in `Params` is a query string. Types that a lower crate already defines, such as
//! `synod_jobs::AppStatus`, are used as they are.
//!
//! Doc comments and schema names appear in `docs/openapi.json`. The client also talks to older daemons, so a new
//! response field needs a serde default, and a new request field must be omitted while it is unused.

mod apps;
mod checkup;
mod cluster;
mod console;
mod daemon;
mod events;
mod problem;
mod sagas;
mod services;
mod subscriptions;
mod telemetry;
mod usage;
mod watchers;

pub use apps::{
    AffectedServices, AppliedManifest, ApplyBody, ApplyRequest, PendingWork, Quota, RestartBody,
    ServiceUrls,
};
pub use checkup::{CertificateEnd, CheckedMember, Checkup, DiskSpace, Vitals};
pub use cluster::{
    Invitation, Leader, LeaderTransfer, Member, MemberAddition, MemberList, MemberParams,
    MemberStatus, MemberUpdate, RevisionSkip, SlowWrite, WITHOUT_QUORUM,
};
pub use console::{ConsoleLink, ConsoleRole, ConsoleUser};
pub use daemon::{DaemonHealth, DaemonInfo, RejectedObject, Shutdown, ShutdownParams, Version};
pub use events::{
    CancelTimerParams, EventPage, EventParams, EventPositions, PublishResult, RawEvent, TimerPage,
    TimerParams,
};
pub use problem::ProblemDocument;
pub use sagas::{SagaDecision, SagaDecisionDetails, SagaList, SagaListParams, SagaWaitParams};
pub use services::{Registrations, ServiceParams};
pub use subscriptions::{
    Acks, DeadLetterAction, DeadLetterDecision, DeadLetterParams, DeadLetters, EventPosition,
    LateAcks, PositionForm, ProjectionChange, SkipEvent, SubscriptionList, SubscriptionMove,
};
pub use telemetry::{
    LogLineParams, LogRecordParams, MetricList, MetricParams, TelemetryResult, Timeline,
    TimelineParams, TraceDetails, TraceParams,
};
pub use usage::{InstanceUse, ServiceUsage, Usage, UsageParams};
pub use watchers::{WatchedRange, Watchers};
