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
        full_keyspace_rejects_puts_but_not_deletes,
        stats_report_usage,
        create_keyspace_is_idempotent,
        new_keyspace_is_empty_at_revision_one,
        rejects_unknown_keyspace,
        keyspaces_have_independent_revisions,
    }
    txns {
        failed_compare_runs_other_branch,
        rejects_duplicate_key,
        nested_txn_compares_old_state_and_reads_new,
        rejected_txn_changes_nothing,
        rejects_empty_key,
        missing_key_compares_as_zero,
        range_compare_checks_every_key,
        concurrent_writers_lose_no_update,
        compares_follow_ordering,
        keep_requires_existing_key,
        keep_preserves_value_or_lease,
        returns_previous_versions_on_request,
        only_writes_advance_revision,
        version_counts_puts_and_resets_on_delete,
    }
    ranges {
        limit_truncates_and_sets_more,
        reads_report_their_revision,
        filters_do_not_change_count,
        old_revisions_stay_readable_until_compacted,
        ranges_select_adjacent_keys,
        rejects_future_revision,
        sorts_by_target,
        supports_keys_only_and_count_only,
    }
    watches {
        watch_rejects_compacted_start,
        compaction_never_skips_events_silently,
        batches_never_split_revision,
        watch_waits_for_future_revision,
        watch_replays_history_then_follows,
        watch_defaults_to_new_events,
        watch_filters_by_range,
        events_include_previous_version,
        watch_is_complete_under_concurrent_writes,
    }
    leases {
        keep_alive_prevents_expiry,
        put_without_lease_detaches_key,
        rejects_duplicate_or_missing_lease,
        expiry_deletes_or_detaches_keys,
        grants_chosen_and_generated_ids,
        keep_alive_resets_ttl,
        lists_leases_and_keys,
        revoke_changes_keys_at_one_revision,
        rejects_ttl_out_of_range,
    }
    capabilities {
        bounded_reads_match_capability,
        dense_revisions_advance_by_one,
        detaching_leases_match_capability,
        sessions_match_capability,
        key_suffixes_match_capability,
        enforces_max_ops,
    }
}
