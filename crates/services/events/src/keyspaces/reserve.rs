//! Space for work that has already started.
//!
//! New work is admitted up to [`ADMISSION_LIMIT`]. A running saga still grows with each response,
//! so no fixed reserve is enough for all of them. The store's quota is therefore raised when such a
//! write does not fit.

use synod_keyspace::{Command, Error as KeyspaceError, RequestOrigin};
use synod_store::{Error, KeyspaceId, Store, Txn, TxnResponse};

use super::{ADMISSION_LIMIT, AppKeyspaces, QUOTA_BYTES};

/// Free space after the quota was raised. It exceeds the largest transaction.
const RESERVE_BYTES: u64 = QUOTA_BYTES - ADMISSION_LIMIT;

/// The maximum number of quota raises per transaction. One may not suffice, because concurrent
/// writes can use up the new space.
const RAISES_MAX: usize = 8;

impl AppKeyspaces {
    /// Returns how many bytes of new work an app's keyspace still admits.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn free_bytes(store: &dyn Store, keyspace: KeyspaceId) -> Result<u64, Error> {
        Ok(ADMISSION_LIMIT.saturating_sub(store.stats(keyspace).await?.live_bytes))
    }

    /// Commits a transaction that continues or undoes admitted work, even if the app's keyspace is
    /// full.
    ///
    /// # Errors
    /// Fails if the store fails, or rejects the transaction for another reason.
    pub async fn commit_raising_quota(store: &dyn Store, txn: Txn) -> Result<TxnResponse, Error> {
        for _ in 0..RAISES_MAX {
            match store.txn(txn.clone()).await {
                Err(Error::Rejected(KeyspaceError::QuotaExceeded { keyspace, used, .. })) => {
                    let quota_bytes = Some(used + RESERVE_BYTES);
                    let raise = Command::SetBudgets { keyspace, quota_bytes, history: None };
                    store.apply_once(RequestOrigin::default(), raise).await?;
                }
                result => return result,
            }
        }
        store.txn(txn).await
    }
}
