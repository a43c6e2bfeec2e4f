//! A client that renews leases for a while and then revokes or abandons them.

use std::time::Duration;

use synod_base::Xoshiro256;

use crate::client::LoadClient;
use crate::client::load::RoundContext;
use crate::history::{LeaseRecord, Micros};

/// The shortest TTL that members grant, so that many leases expire within a round.
const TTL_MIN_S: u64 = 2;

/// Holds one lease after the other until the round is over.
pub(crate) async fn run(
    name: String,
    mut client: LoadClient,
    mut rng: Xoshiro256,
    round: RoundContext,
) -> Vec<LeaseRecord> {
    let mut records = Vec::new();
    while !round.is_over() {
        // Use a new key even after a failed attempt, which may still have written its key.
        let key = format!("{}{name}/{}", round.lease_prefix(), round.allocate_serial());
        match hold_lease(&name, &mut client, &mut rng, &round, key).await {
            Some(record) => records.push(record),
            None => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
    records
}

async fn hold_lease(
    name: &str,
    client: &mut LoadClient,
    rng: &mut Xoshiro256,
    round: &RoundContext,
    key: String,
) -> Option<LeaseRecord> {
    let ttl = TTL_MIN_S + rng.below(3);
    let grant_sent_at = round.clock.now();
    let lease = client.grant(Duration::from_secs(ttl)).await?;
    client.attach(&key, round.allocate_serial(), lease).await?;
    let ttl: Micros = ttl * 1_000_000;
    let mut record =
        LeaseRecord { client: name.into(), key, ttl, renewed: vec![grant_sent_at], revoked: None };
    for _ in 0..rng.below(6) {
        // Some renewals deliberately come after the TTL.
        tokio::time::sleep(Duration::from_micros(ttl / 4 + rng.below(ttl))).await;
        let sent = round.clock.now();
        if client.renew(lease).await {
            record.renewed.push(sent);
        }
    }
    if rng.below(3) == 0 {
        record.revoked = Some(round.clock.now());
        client.revoke(lease).await;
    }
    Some(record)
}
