//! Member records, stored in keyspace `synod` under `members/<id>`.
//!
//! The log alone defines the membership; the records add names and URLs. Adding a member writes its
//! record, and the member completes the record when it starts.
//!
//! A removed member leaves a permanent tombstone under `members/removed/<id>`. The tombstone
//! distinguishes it from a new member whose addition has not been replicated yet.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use synod_store::{
    Compare, Consistency, DeleteRange, Error, KeyRange, KeyValue, MemberId, Op, Put, RangeRequest,
    Revision, SYNOD, Store, Txn,
};

const PREFIX: &str = "members/";
const REMOVED_PREFIX: &str = "members/removed/";

/// A member's published metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberRecord {
    /// Empty until the member has started.
    #[serde(default)]
    pub(crate) name: String,
    pub(crate) peer_urls: Vec<String>,
    #[serde(default)]
    pub(crate) client_urls: Vec<String>,
    /// The URLs of the native protocol. Release 0.1.0 ignores this field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) native_urls: Vec<String>,
    /// The highest feature level that the member's release supports.
    #[serde(default)]
    pub(crate) feature_level: u32,
    /// Whether the learner is promoted once it has caught up.
    #[serde(default)]
    pub(crate) wants_vote: bool,
    /// The id of the cluster that added the member. A restored cluster inherits the record, but not
    /// the member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) added_to: Option<u64>,
    /// The revision at which an operator last set the peer URLs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) updated: Option<u64>,
}

/// All member records at one revision.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberRoster {
    pub(crate) records: BTreeMap<MemberId, MemberRecord>,
    /// Members with a tombstone. If one is still in the membership, its removal did not complete.
    pub(crate) removed: BTreeSet<MemberId>,
    pub(crate) revision: Revision,
}

/// Returns the key range of all records.
#[must_use]
pub fn range() -> KeyRange {
    KeyRange::prefix(PREFIX)
}

/// Returns the native protocol URLs of each record. A record may outlive its member.
///
/// # Errors
/// Fails if the store read fails.
pub async fn native_urls(store: &dyn Store) -> Result<BTreeMap<MemberId, Vec<String>>, Error> {
    let records = MemberRoster::read(store, Consistency::Linearizable).await?.records;
    Ok(records.into_iter().map(|(id, record)| (id, record.native_urls)).collect())
}

pub(crate) fn key(member: MemberId) -> String {
    format!("{PREFIX}{member}")
}

impl MemberRoster {
    pub(crate) async fn read(store: &dyn Store, consistency: Consistency) -> Result<Self, Error> {
        let range = store.range(RangeRequest::new(SYNOD, range()), consistency).await?;
        let records = range.kvs.iter().filter_map(|kv| parse(kv)).collect();
        let removed = range.kvs.iter().filter_map(|kv| parse_id(&kv.key, REMOVED_PREFIX)).collect();
        Ok(Self { records, removed, revision: range.revision })
    }
}

/// Parses a member record. Returns `None` for other keys and invalid values.
pub(crate) fn parse(kv: &KeyValue) -> Option<(MemberId, MemberRecord)> {
    let member = parse_id(&kv.key, PREFIX)?;
    match serde_json::from_slice(&kv.value) {
        Ok(record) => Some((member, record)),
        Err(error) => {
            tracing::warn!(%member, %error, "skipping an unreadable record of a member");
            None
        }
    }
}

/// Parses the member id that follows `prefix` in `key`.
fn parse_id(key: &[u8], prefix: &str) -> Option<MemberId> {
    let text = std::str::from_utf8(key).ok()?;
    u64::from_str_radix(text.strip_prefix(prefix)?, 16).ok().map(MemberId::new)
}

/// Writes a record if `compares` hold, and returns whether they did.
pub(crate) async fn write(
    store: &dyn Store,
    member: MemberId,
    record: &MemberRecord,
    compares: Vec<Compare>,
) -> Result<bool, Error> {
    let value = serde_json::to_vec(record).expect("a record has string keys");
    let put = Op::Put(Put::new(SYNOD, key(member).as_str(), value));
    let txn = Txn { compares, ..Txn::new(vec![put]) };
    Ok(store.txn(txn).await?.succeeded)
}

/// Writes a member's tombstone. Call it before the removal, because afterwards no member may be
/// left to write it.
pub(crate) async fn write_tombstone(store: &dyn Store, member: MemberId) -> Result<(), Error> {
    let put = Put::new(SYNOD, format!("{REMOVED_PREFIX}{member}").as_str(), Vec::new());
    store.txn(Txn::new(vec![Op::Put(put)])).await?;
    Ok(())
}

/// Deletes the record of a removed member.
pub(crate) async fn remove(store: &dyn Store, member: MemberId) -> Result<(), Error> {
    let delete = DeleteRange::new(SYNOD, KeyRange::key(key(member).as_str()));
    store.txn(Txn::new(vec![Op::Delete(delete)])).await?;
    Ok(())
}
