//! A closed-loop write load: each caller issues one put at a time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::ensure;
use synod_store::{Error, Op, Put, SYNOD, Store, Txn};
use tokio::task::JoinSet;

pub(crate) const CALLERS: usize = 200;
pub(crate) const VALUE_BYTES: usize = 256;

const WARM_UP: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(crate) struct PutStats {
    /// Puts per second.
    pub(crate) rate: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
}

pub(crate) async fn put(store: &dyn Store, caller: usize) -> Result<(), Error> {
    let put = Put::new(SYNOD, format!("bench/{caller}"), vec![b'v'; VALUE_BYTES]);
    store.txn(Txn::new(vec![Op::Put(put)])).await.map(drop)
}

/// Runs one caller on each store. Measures the puts that finish within `duration` after the
/// warm-up.
pub(crate) async fn run(
    stores: Vec<Arc<dyn Store>>,
    duration: Duration,
) -> anyhow::Result<PutStats> {
    let measure_from = Instant::now() + WARM_UP;
    let mut callers = JoinSet::new();
    for (caller, store) in stores.into_iter().enumerate() {
        callers.spawn(async move {
            let (mut latencies, mut now) = (Vec::new(), Instant::now());
            while now < measure_from + duration {
                put(&*store, caller).await?;
                let sent_at = std::mem::replace(&mut now, Instant::now());
                if (measure_from..measure_from + duration).contains(&now) {
                    latencies.push(now - sent_at);
                }
            }
            Ok::<_, Error>(latencies)
        });
    }
    let latencies: Result<Vec<_>, _> = callers.join_all().await.into_iter().collect();
    let mut latencies = latencies?.concat();
    ensure!(!latencies.is_empty(), "no put finished within {duration:?}");
    latencies.sort_unstable();
    let percentile_ms =
        |percent: usize| latencies[latencies.len() * percent / 100].as_secs_f64() * 1e3;
    Ok(PutStats {
        rate: latencies.len() as f64 / duration.as_secs_f64(),
        p50_ms: percentile_ms(50),
        p99_ms: percentile_ms(99),
    })
}
