//! A client that reads and writes keys shared with other clients.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_base::Xoshiro256;

use crate::client::LoadClient;
use crate::client::load::RoundContext;
use crate::history::{KvCall, KvOutcome, OpRecord};

/// Few enough that clients conflict, and enough to keep each key's history checkable.
const KEYS: u64 = 40;
/// Mean delay between calls, which limits CPU use.
const MEAN_DELAY_MS: u64 = 80;

/// Makes sequential random calls until the round is over.
pub(crate) async fn run(
    name: String,
    mut client: LoadClient,
    mut rng: Xoshiro256,
    round: RoundContext,
) -> Vec<OpRecord> {
    let mut ops = Vec::new();
    let mut mod_revisions: BTreeMap<String, u64> = BTreeMap::new();
    while !round.is_over() {
        let call = random_call(&mut rng, &round, &mod_revisions);
        let sent = round.clock.now();
        let outcome = client.call(&call).await;
        let completed = round.clock.now();
        record_revision(&mut mod_revisions, &call, &outcome);
        ops.push(OpRecord { client: name.clone(), sent, completed, call, outcome });
        tokio::time::sleep(Duration::from_millis(1 + rng.below(2 * MEAN_DELAY_MS))).await;
    }
    ops
}

fn random_call(
    rng: &mut Xoshiro256,
    round: &RoundContext,
    mod_revisions: &BTreeMap<String, u64>,
) -> KvCall {
    let mut key = || format!("{}{:03}", round.key_prefix(), rng.below(KEYS));
    let (key, other) = (key(), key());
    match rng.below(100) {
        0..30 => KvCall::Get { key, may_be_stale: false },
        30..35 => KvCall::Get { key, may_be_stale: true },
        35..38 => KvCall::GetAll { prefix: round.key_prefix() },
        38..48 => KvCall::Delete { key },
        48..68 => {
            let expected = mod_revisions.get(&key).copied().unwrap_or(0);
            KvCall::Swap { key, expected, serial: round.allocate_serial() }
        }
        68..80 if key != other => {
            KvCall::Put { keys: vec![key, other], serial: round.allocate_serial(), len: 0 }
        }
        // Some values are large, to vary message and batch sizes.
        _ => {
            let len = if rng.below(20) == 0 { 16 << 10 } else { 100 };
            KvCall::Put { keys: vec![key], serial: round.allocate_serial(), len }
        }
    }
}

/// Records the key's modification revision for the next swap.
fn record_revision(mod_revisions: &mut BTreeMap<String, u64>, call: &KvCall, outcome: &KvOutcome) {
    let modified = match (call, outcome) {
        (KvCall::Put { keys, .. }, KvOutcome::Written { revision, .. }) => {
            for key in keys {
                mod_revisions.insert(key.clone(), revision.unwrap_or_default());
            }
            return;
        }
        (KvCall::Swap { .. }, KvOutcome::Written { revision, is_applied: true, .. }) => *revision,
        (KvCall::Get { .. }, KvOutcome::Read { found, .. })
        | (KvCall::Swap { .. }, KvOutcome::Written { found, .. }) => {
            Some(found.first().map_or(0, |found| found.modified))
        }
        (KvCall::Delete { .. }, KvOutcome::Written { .. }) => Some(0),
        _ => None,
    };
    if let (
        KvCall::Delete { key } | KvCall::Get { key, .. } | KvCall::Swap { key, .. },
        Some(modified),
    ) = (call, modified)
    {
        mod_revisions.insert(key.clone(), modified);
    }
}
