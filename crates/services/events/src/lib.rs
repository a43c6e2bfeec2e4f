//! Stores the events of apps in streams and delivers them to subscribers.
//!
//! Each app has its own [keyspace](AppKeyspaces) for its events and related state. The keyspace
//! survives `synod down`.
//!
//! [`DeliveryService`] runs the delivery loop. [`Subscriptions`] serves status queries and pulls.
//! Both follow the manifests that [`synod_jobs`] stores.

mod app_view;
mod blocked;
mod consumers;
mod delayed_events;
mod delivery_service;
mod dispatcher;
mod dispatcher_registry;
mod event;
mod event_cache;
mod gaps;
mod http_transport;
mod keyspaces;
mod notes;
mod ordering_key;
mod projections;
mod rebuild_subscription;
mod rebuilds;
mod remote_status;
mod replies;
mod restored;
mod retention;
mod schedules;
mod seek;
mod skip;
mod spans;
mod start_position;
mod storage;
mod subscriptions;
mod timers;
mod transport;
mod type_filter;

pub use blocked::{BlockCause, BlockedStatus};
pub use delayed_events::{
    DelayedPage, cancel_delayed, find_delayed, list_delayed, timer_index_put, timer_is_absent,
};
pub use delivery_service::{APP_OWNERS, AppExtension, DeliveryService, LocalApp};
pub use dispatcher::{Ack, DeliveryFailure, InFlightEvent, PulledEvent, UnixClock, sleep_until};
pub use event::{
    AttributeValue, CloudEvent, EventData, EventMessage, InvalidEventError, json_digest, same_json,
    write_record_json,
};
pub use gaps::position_at_or_before;
pub use http_transport::http_transport;
pub use keyspaces::AppKeyspaces;
pub use projections::{ProjectionError, ProjectionStatus, Projections, RebuildStatus};
pub use remote_status::RemoteStatus;
pub use replies::wait_for_reply;
pub use restored::RESTORE_MARKER;
pub use seek::{SeekResult, SeekTarget};
pub use skip::SkippedEvent;
pub use start_position::last_position;
pub use storage::DeadLetter;
pub use subscriptions::{
    DeadLetterResolution, RemovedEvents, SubscriptionError, SubscriptionStatus, Subscriptions,
};
pub use timers::{not_before_ms, parse_time_ms, timer_put, with_batch_index};
pub use transport::{PushRequest, PushResult, PushTransport};
pub use type_filter::TypeFilter;
