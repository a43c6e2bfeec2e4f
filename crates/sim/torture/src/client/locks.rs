//! A client that acquires locks and makes writes guarded by them.
//!
//! A holder may assume that it has the lock until it unlocks or its lease may have expired. Some
//! holders sleep past that point and write anyway, like a paused process. The lock's create
//! revision is the fencing token that rejects those writes.

use std::time::Duration;

use synod_base::Xoshiro256;

use crate::client::LoadClient;
use crate::client::load::RoundContext;
use crate::history::{KvCall, KvOutcome, LockRecord, Micros, OpRecord};

const TTL: Duration = Duration::from_secs(4);

/// Acquires the lock `name` repeatedly until the round is over.
pub(crate) async fn run(
    client_name: String,
    name: &'static str,
    mut client: LoadClient,
    mut rng: Xoshiro256,
    round: RoundContext,
) -> (Vec<LockRecord>, Vec<OpRecord>) {
    let (mut records, mut ops) = (Vec::new(), Vec::new());
    while !round.is_over() {
        let record = hold_lock(&client_name, name, &mut client, &mut rng, &round, &mut ops).await;
        records.extend(record);
        tokio::time::sleep(Duration::from_millis(50 + rng.below(150))).await;
    }
    (records, ops)
}

async fn hold_lock(
    client_name: &str,
    name: &str,
    client: &mut LoadClient,
    rng: &mut Xoshiro256,
    round: &RoundContext,
    ops: &mut Vec<OpRecord>,
) -> Option<LockRecord> {
    let lock = format!("{}{name}", round.lock_prefix());
    let grant_sent_at = round.clock.now();
    let lease = client.grant(TTL).await?;
    let Some((key, token)) = client.lock(&lock, round.allocate_serial(), lease).await else {
        client.revoke(lease).await;
        return None;
    };
    let from = round.clock.now();
    let until = grant_sent_at + TTL.as_micros() as Micros;
    let mut guarded = Vec::new();
    for _ in 0..1 + rng.below(3) {
        let is_late = rng.below(20) == 0;
        let delay = if is_late { TTL } else { Duration::from_millis(rng.below(100)) };
        tokio::time::sleep(delay).await;
        let serial = round.allocate_serial();
        let call = KvCall::Guarded {
            lock: key.clone(),
            token,
            key: format!("{}guarded-by-{name}", round.key_prefix()),
            serial,
        };
        let sent = round.clock.now();
        let outcome = client.call(&call).await;
        let completed = round.clock.now();
        if !matches!(outcome, KvOutcome::Refused(_)) {
            guarded.push(serial);
        }
        ops.push(OpRecord { client: client_name.into(), sent, completed, call, outcome });
    }
    let until = until.min(round.clock.now());
    client.unlock(&key, token).await;
    client.revoke(lease).await;
    Some(LockRecord { client: client_name.into(), lock, token, from, until, guarded })
}
