//! The serialization of subscriptions and schedules.

use std::time::Duration;

use synod_spec::{Listener, OnDead, Overlap, Schedule, StartAt, Subscription};

use super::{fields, words};

fields!(Subscription {
    name: String,
    on: Vec<String>,
    to: Option<Listener>,
    key: Option<String>,
    from: StartAt,
    timeout: Duration,
    backoff_min: Duration,
    backoff_max: Duration,
    give_up: Duration,
    on_dead: OnDead,
    #[serde(rename = "side_by_side")]
    concurrency: u32,
});

fields!(Listener { service: String, port: String, path: String });

words!(StartAt {
    Now = "now",
    Start = "start",
});

words!(OnDead {
    Continue = "go-on",
    Hold = "hold",
});

fields!(Schedule { name: String, cron: String, zone: String, event: String, overlap: Overlap });

words!(Overlap {
    All = "all",
    Skip = "skip",
});
