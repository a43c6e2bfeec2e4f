//! Parses the quota and retention flags, and applies them to the etcd keyspace.
//!
//! If members have different flags, the last write wins. A member without these flags writes
//! nothing.

use std::sync::Arc;
use std::time::Duration;

use synod_keyspace::{Command, HistoryBudget, RequestOrigin};
use synod_store::{Error, KeyspaceId, Store};
use tokio::time::sleep;

/// Retries are needed while the cluster has no quorum, or has older members that do not support the
/// command.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Parses the value of `--quota`. Zero means no limit.
pub fn parse_quota(text: &str) -> Result<u64, &'static str> {
    if text == "none" {
        return Ok(0);
    }
    let bytes = synod_text::parse_size(text).or_else(|| text.parse().ok());
    bytes.filter(|bytes| *bytes > 0).ok_or("write a size such as 512MiB or 8GiB, or `none`")
}

/// Parses the value of `--retention`.
pub fn parse_retention(text: &str) -> Result<HistoryBudget, &'static str> {
    if text == "default" {
        return Ok(HistoryBudget::default());
    }
    let budget = match text.parse::<u64>() {
        Ok(revisions) => (revisions > 0).then(|| by_revisions(revisions)),
        Err(_) => humantime::parse_duration(text).ok().filter(|age| !age.is_zero()).map(by_age),
    };
    budget.ok_or("write a duration such as 10m, a number of revisions such as 10000, or `default`")
}

/// Keeps the history that is younger than `age`. Half of the quota bounds its bytes.
pub fn by_age(age: Duration) -> HistoryBudget {
    HistoryBudget { bytes: u64::MAX, age, revisions_min: 1 }
}

/// Keeps the newest revisions.
pub fn by_revisions(revisions_min: u64) -> HistoryBudget {
    HistoryBudget { bytes: 0, age: Duration::MAX, revisions_min }
}

/// Sets the keyspace's quota and retention, retrying until it succeeds or the store stops.
pub async fn set(
    store: Arc<dyn Store>,
    keyspace: KeyspaceId,
    quota_bytes: Option<u64>,
    history: Option<HistoryBudget>,
) {
    let mut has_warned = false;
    loop {
        let command = Command::SetBudgets { keyspace, quota_bytes, history };
        match store.apply_once(RequestOrigin::default(), command).await {
            Ok(_) => return tracing::info!(?quota_bytes, ?history, "quota and history are set"),
            Err(Error::Stopped { .. }) => return,
            Err(error) if !has_warned => {
                tracing::warn!(%error, "quota and history are not set yet; retrying");
                has_warned = true;
            }
            Err(_) => {}
        }
        sleep(RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_quota() {
        assert_eq!(["8GiB", "3000", "none"].map(parse_quota), [Ok(8 << 30), Ok(3000), Ok(0)]);
        for invalid in ["", "0", "0B", "-1", "8GB", "much"] {
            assert!(parse_quota(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn parses_retention() {
        assert_eq!(parse_retention("10"), Ok(by_revisions(10)));
        assert_eq!(parse_retention("10m"), Ok(by_age(Duration::from_secs(600))));
        assert_eq!(parse_retention("default"), Ok(HistoryBudget::default()));
        for invalid in ["", "0", "0s", "-1", "long"] {
            assert!(parse_retention(invalid).is_err(), "{invalid}");
        }
    }
}
