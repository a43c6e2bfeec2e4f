//! Records request counts and instances' resource usage as OTLP metrics.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use synod_agent::UsageReader;
use synod_otlp::TelemetrySink;
use synod_otlp::platform::{record_traffic, record_usage};
use synod_proxy::DataPlaneView;
use synod_task::Tasks;
use synod_telemetry::ServiceCounter;
use tokio::time::{MissedTickBehavior, interval};

/// Long enough that a week of samples fits beside the services' own metrics.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(30);

/// Samples until `tasks` is cancelled, then records the final counts.
pub(crate) async fn run(
    view: Arc<DataPlaneView>,
    usage_reader: UsageReader,
    telemetry: TelemetrySink,
    tasks: Tasks,
) {
    let start = SystemTime::now();
    let mut recorded_until = SystemTime::UNIX_EPOCH;
    let mut cpu_us = ServiceCounter::default();
    let mut ticks = interval(SAMPLE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let is_stopping = tokio::select! {
         _ = ticks.tick() => false,
         () = tasks.cancelled() => true,
        };
        let traffic = view.traffic();
        // Without new requests, the last sample is still valid.
        if traffic.updated_at != recorded_until {
            recorded_until = traffic.updated_at;
            record_traffic(&telemetry, &traffic.services, start);
        }
        if is_stopping {
            return;
        }
        let reader = usage_reader.clone();
        let Ok(Ok((_, running))) = tokio::task::spawn_blocking(move || reader.read()).await else {
            continue;
        };
        record_usage(&telemetry, &running, &mut cpu_us, start);
    }
}
