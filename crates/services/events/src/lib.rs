//! Events of apps: kept in streams of the store, and delivered to whoever subscribes to them.
//!
//! Each app has a [keyspace](Keyspaces) of its own with everything that belongs to its events. It outlives the app's
//! being taken down.
//!
//! [`Deliveries`] is the loop that tells subscribers, and [`Subscriptions`] is for whoever asks how they stand, or
//! pulls events. Both go by the manifests that [`synod_jobs`] keeps.

mod answers;
mod beginning;
mod blocked;
mod carrier;
mod courier;
mod couriers;
mod deliveries;
mod event;
mod gaps;
mod key;
mod keyspaces;
mod later;
mod letters;
mod moving;
mod notes;
mod post;
mod projections;
mod rebuild_subscription;
mod rebuilds;
mod restored;
mod retention;
mod scene;
mod schedules;
mod skip;
mod staff;
mod stored;
mod subscriptions;
mod timers;
mod types;

pub use answers::answer_to;
pub use beginning::last_position;
pub use blocked::{BlockCause, Blocked};
pub use carrier::by_http;
pub use courier::{Ack, AtWork, Clock, Failure, Pulled, sleep_until};
pub use deliveries::{Companion, Deliveries, Resident};
pub use event::{Data, Event, Invalid, Message, Value, json_digest, json_of, same_json};
pub use gaps::position_at_or_before;
pub use keyspaces::Keyspaces;
pub use later::{Later, cancel, later, none_waits, note, waiting};
pub use moving::{Goal, Moved};
pub use post::{Parcel, Post, Reply};
pub use projections::{Projection, ProjectionError, Projections, Rebuild};
pub use restored::RESTORE_MARKER;
pub use skip::SkippedEvent;
pub use stored::DeadLetter;
pub use subscriptions::{
    Decision, RemovedEvents, SubscriptionError, SubscriptionStatus, Subscriptions,
};
pub use timers::{indexed, not_before_ms, time_ms, timer};
pub use types::Types;
