//! The conformance suite that every `Store` implementation must pass.
//!
//! The core cases check the guarantees that services rely on. The capability cases check the
//! behaviour if an implementation declares the capability, and the exact error if it does not, so
//! that a fallback works with all implementations.
//!
//! Each case gets a new, empty store, and panics on a violation. Cases wait on watches with a
//! deadline instead of sleeping.

mod capabilities;
mod fixture;
mod keyspaces;
mod leases;
mod ranges;
mod txns;
mod watches;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use synod_store::{BoxFuture, Store};

use fixture::StoreFixture;

/// The time limit of a case, long enough for a slow machine under load.
const DEADLINE: Duration = Duration::from_secs(60);

pub struct ConformanceCase {
    pub name: &'static str,
    check: fn(StoreFixture) -> BoxFuture<'static, ()>,
}

impl ConformanceCase {
    /// Runs the case on an empty store.
    ///
    /// # Panics
    /// Panics if the case fails or times out.
    pub async fn check(&self, store: Arc<dyn Store>) {
        let check = (self.check)(StoreFixture::new(store));
        if tokio::time::timeout(DEADLINE, check).await.is_err() {
            panic!("{}: timed out after {DEADLINE:?}", self.name);
        }
    }
}

/// Runs every case, each on a new store.
///
/// # Panics
/// Panics if a case fails.
pub async fn run<F, S>(mut make_store: F)
where
    F: FnMut() -> S,
    S: Future<Output = Arc<dyn Store>>,
{
    for case in cases() {
        // The output is shown only on failure, and its last line then names the failed case.
        println!("conformance: {}", case.name);
        case.check(make_store().await).await;
    }
}

macro_rules! cases {
    ($($module:ident { $($case:ident,)+ })+) => {
        #[must_use]
        pub fn cases() -> Vec<ConformanceCase> {
            vec![$($(ConformanceCase {
                name: stringify!($case),
                check: |subject| Box::pin($module::$case(subject)),
            },)+)+]
        }
    };
}

cases! {
    keyspaces {
        create_keyspace_is_idempotent,
        full_keyspace_rejects_puts_but_not_deletes,
        keyspaces_have_independent_revisions,
        new_keyspace_is_empty_at_revision_one,
        rejects_unknown_keyspace,
        stats_report_usage,
    }
    txns {
        compares_follow_ordering,
        concurrent_writers_lose_no_update,
        failed_compare_runs_other_branch,
        keep_preserves_value_or_lease,
        keep_requires_existing_key,
        missing_key_compares_as_zero,
        nested_txn_compares_old_state_and_reads_new,
        only_writes_advance_revision,
        range_compare_checks_every_key,
        rejected_txn_changes_nothing,
        rejects_duplicate_key,
        rejects_empty_key,
        returns_previous_versions_on_request,
        version_counts_puts_and_resets_on_delete,
    }
    ranges {
        filters_do_not_change_count,
        limit_truncates_and_sets_more,
        old_revisions_stay_readable_until_compacted,
        ranges_select_adjacent_keys,
        reads_report_their_revision,
        rejects_future_revision,
        sorts_by_target,
        supports_keys_only_and_count_only,
    }
    watches {
        batches_never_split_revision,
        compaction_never_skips_events_silently,
        events_include_previous_version,
        watch_defaults_to_new_events,
        watch_filters_by_range,
        watch_is_complete_under_concurrent_writes,
        watch_rejects_compacted_start,
        watch_replays_history_then_follows,
        watch_waits_for_future_revision,
    }
    leases {
        expiry_deletes_or_detaches_keys,
        grants_chosen_and_generated_ids,
        keep_alive_prevents_expiry,
        keep_alive_resets_ttl,
        lists_leases_and_keys,
        put_without_lease_detaches_key,
        rejects_duplicate_or_missing_lease,
        rejects_ttl_out_of_range,
        revoke_changes_keys_at_one_revision,
    }
    capabilities {
        bounded_reads_match_capability,
        dense_revisions_advance_by_one,
        detaching_leases_match_capability,
        enforces_max_ops,
        key_suffixes_match_capability,
        sessions_match_capability,
    }
}
