//! Default values and allowed ranges of manifest keys.

use std::ops::RangeInclusive;
use std::time::Duration;

use synod_spec::{
    BasisPoints, Breaker, Cors, Health, Kind, Probe, ProbeAction, ProbeRole, Restart, RestartWhen,
    Retry, Stop,
};

use crate::outline::OutlineService;

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

const HOUR: Duration = seconds(3600);
const DAY: Duration = seconds(24 * 3600);

pub(crate) const INSTANCES: u32 = 1;
pub(crate) const INSTANCES_RANGE: RangeInclusive<u32> = 1..=1000;

pub(crate) const PERCENTAGE_MAX: BasisPoints = BasisPoints(100 * BasisPoints::ALL.0);
pub(crate) const SCALING_WINDOW: Duration = seconds(300);
pub(crate) const SCALING_WINDOW_RANGE: RangeInclusive<Duration> = seconds(1)..=DAY;

pub(crate) const GATE_ERRORS_MAX: BasisPoints = BasisPoints(9_999);
pub(crate) const GATE_REQUESTS: u32 = 500;
pub(crate) const HOLD: Duration = seconds(60);
pub(crate) const HOLD_RANGE: RangeInclusive<Duration> = Duration::ZERO..=DAY;
pub(crate) const STEP_DEADLINE_AFTER_HOLD: Duration = seconds(600);
pub(crate) const STEP_DEADLINE_RANGE: RangeInclusive<Duration> =
    seconds(1)..=seconds(7 * 24 * 3600);
pub(crate) const STEP_MAX: BasisPoints = BasisPoints(9_999);

pub(crate) const RUN_HISTORY_RANGE: RangeInclusive<u32> = 1..=100;

pub(crate) const MEMORY_MIN: u64 = 4 << 20;
pub(crate) const PIDS_RANGE: RangeInclusive<u32> = 1..=4_194_304;

pub(crate) const BUILD_TIMEOUT: Duration = seconds(600);
pub(crate) const BUILD_TIMEOUT_RANGE: RangeInclusive<Duration> = seconds(1)..=DAY;

pub(crate) const API_KEY_HEADER: &str = "x-api-key";
pub(crate) const BREAKER: Breaker =
    Breaker { failures: 5, eject: seconds(10), max_ejected_percent: 50 };
pub(crate) const CALL_BACKOFF_RANGE: RangeInclusive<Duration> = Duration::ZERO..=seconds(60);
pub(crate) const CORS_MAX_AGE_RANGE: RangeInclusive<Duration> = Duration::ZERO..=DAY;
pub(crate) const FORWARD_AUTH_TIMEOUT: Duration = seconds(5);
pub(crate) const RATE_PERIOD_RANGE: RangeInclusive<Duration> = seconds(1)..=DAY;
pub(crate) const RATE_RANGE: RangeInclusive<u32> = 1..=1_000_000_000;
pub(crate) const REDIRECT_STATUS: u16 = 302;
pub(crate) const RESPONSE_TYPE: &str = "text/plain; charset=utf-8";
pub(crate) const ROUTE_PATH: &str = "/";
pub(crate) const ROUTE_TIMEOUT_RANGE: RangeInclusive<Duration> = ms(1)..=DAY;
pub(crate) const ROUTE_WEIGHT: u32 = 1;
pub(crate) const ROUTE_WEIGHT_RANGE: RangeInclusive<u32> = 0..=10_000;

/// Returns the default host of a route.
pub(crate) fn route_host(app: &str) -> String {
    format!("{app}.localhost")
}

pub(crate) const SUBSCRIPTION_TIMEOUT: Duration = seconds(30);
pub(crate) const SUBSCRIPTION_TIMEOUT_RANGE: RangeInclusive<Duration> = ms(100)..=DAY;
pub(crate) const SUBSCRIPTION_BACKOFF: (Duration, Duration) = (seconds(1), seconds(60));
pub(crate) const GIVE_UP: Duration = DAY;
pub(crate) const GIVE_UP_RANGE: RangeInclusive<Duration> = ms(0)..=seconds(366 * 24 * 3600);
pub(crate) const CONCURRENCY: u32 = 16;
pub(crate) const CONCURRENCY_RANGE: RangeInclusive<u32> = 1..=1000;

pub(crate) const SAGA_DEADLINE: Duration = seconds(600);
pub(crate) const SAGA_WITHIN: Duration = DAY;
pub(crate) const SAGA_DEADLINE_RANGE: RangeInclusive<Duration> = ms(1)..=seconds(366 * 24 * 3600);
pub(crate) const SAGA_RETRY: (Duration, Duration) = (ms(200), seconds(30));
pub(crate) const SAGA_TIMEOUT: Duration = seconds(30);
pub(crate) const SAGA_TIMEOUT_RANGE: RangeInclusive<Duration> = ms(10)..=DAY;

pub(crate) const KEEP_RANGE: RangeInclusive<Duration> =
    seconds(60)..=seconds(100 * 366 * 24 * 3600);
pub(crate) const KEEP_SIZE_MIN: u64 = 1 << 20;
pub(crate) const KEEP_COUNT_RANGE: RangeInclusive<u32> = 1..=u32::MAX;

pub(crate) const ZONE: &str = "UTC";

pub(crate) const PROBE_EVERY_RANGE: RangeInclusive<Duration> = ms(10)..=HOUR;
pub(crate) const PROBE_TIMEOUT_RANGE: RangeInclusive<Duration> = ms(1)..=HOUR;
pub(crate) const PROBE_FAILS_RANGE: RangeInclusive<u32> = 1..=1000;
pub(crate) const PROBE_GRACE_RANGE: RangeInclusive<Duration> = ms(0)..=DAY;

/// Returns the default probes: a service is ready once its first port accepts connections.
pub(crate) fn health(service: &OutlineService<'_>) -> Health {
    let tcp = |port: &str| ProbeAction::Tcp { port: port.to_owned() };
    let ready = match (service.kind, service.ports.first()) {
        (Kind::Service, Some(first)) => {
            Some(Probe::with_defaults(ProbeRole::Ready, tcp(&first.port.name)))
        }
        _ => None,
    };
    Health { ready, live: None, start: None }
}

pub(crate) const BACKOFF_RANGE: RangeInclusive<Duration> = ms(10)..=DAY;
pub(crate) const RESET_RANGE: RangeInclusive<Duration> = ms(0)..=DAY;
pub(crate) const TRIES_RANGE: RangeInclusive<u32> = 1..=1000;
pub(crate) const EXIT_CODE_RANGE: RangeInclusive<u32> = 0..=255;

/// Returns the default restart policy.
///
/// Many servers exit with 143 (128 + 15) on SIGTERM. That is a clean exit for a service, but a
/// terminated task has not completed.
pub(crate) fn restart(kind: Kind) -> Restart {
    let ok_exit = match kind {
        Kind::Service => vec![0, 143],
        Kind::Task => vec![0],
    };
    Restart {
        backoff_min: seconds(1),
        backoff_max: seconds(60),
        reset: seconds(60),
        ok_exit,
        tries: None,
        when: RestartWhen::Always,
    }
}

pub(crate) const STOP_GRACE_RANGE: RangeInclusive<Duration> = ms(0)..=HOUR;

pub(crate) fn stop() -> Stop {
    Stop { signal: "TERM".to_owned(), grace: seconds(10) }
}

pub(crate) fn cors() -> Cors {
    Cors {
        origins: Vec::new(),
        methods: ["GET", "HEAD", "POST"].map(String::from).into(),
        headers: ["authorization", "content-type"].map(String::from).into(),
        expose: Vec::new(),
        credentials: false,
        max_age: seconds(600),
    }
}

pub(crate) fn retry() -> Retry {
    Retry {
        attempts: 3,
        on: vec![502, 503, 504],
        methods: ["GET", "HEAD", "OPTIONS"].map(String::from).into(),
        timeout: None,
        backoff: ms(25),
        budget_percent: 20,
    }
}
