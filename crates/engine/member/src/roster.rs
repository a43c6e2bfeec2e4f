//! Who the members are: a record of each in keyspace `synod`, under `members/<id>`.
//!
//! Who belongs to the cluster is said by the log alone; the records add names and URLs. The change
//! that adds a member writes its record, and each member completes its own when it starts.
//!
//! Who was removed is noted, for good, under `members/removed/<id>`. A member may be missing in the membership
//! also because it is so new that its addition has not arrived; one that is noted too was removed.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use synod_store::{
    Compare, Consistency, DeleteRange, Error, KeyRange, KeyValue, MemberId, Op, Put, RangeRequest,
    Revision, SYNOD, Store, Txn,
};

const PREFIX: &str = "members/";
const REMOVED_PREFIX: &str = "members/removed/";

/// What others know of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberRecord {
    /// Empty until it has started.
    #[serde(default)]
    pub(crate) name: String,
    pub(crate) peer_urls: Vec<String>,
    #[serde(default)]
    pub(crate) client_urls: Vec<String>,
    /// Where it speaks the native protocol. Release 0.1.0 reads past this field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) native_urls: Vec<String>,
    /// What the release that it runs understands.
    #[serde(default)]
    pub(crate) feature_level: u32,
    /// It is a learner only until it has caught up.
    #[serde(default)]
    pub(crate) wants_vote: bool,
    /// The cluster that added it. A restored one inherits the record, but not the member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) added_to: Option<u64>,
    /// The revision at which an operator last set its peer URLs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) updated: Option<u64>,
}

/// The records, and the revision that they were read at.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberRoster {
    pub(crate) records: BTreeMap<MemberId, MemberRecord>,
    /// Those that were removed, unless they are members: then that was only tried.
    pub(crate) removed: BTreeSet<MemberId>,
    pub(crate) revision: Revision,
}

/// The keys of all records.
#[must_use]
pub fn range() -> KeyRange {
    KeyRange::prefix(PREFIX)
}

/// Where each member with a record speaks the native protocol. A record may outlast its member.
///
/// # Errors
/// When the store fails.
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

/// A record, unless somebody else wrote something there.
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

/// The member that a key names behind `prefix`.
fn parse_id(key: &[u8], prefix: &str) -> Option<MemberId> {
    let text = std::str::from_utf8(key).ok()?;
    u64::from_str_radix(text.strip_prefix(prefix)?, 16).ok().map(MemberId::new)
}

/// Writes a record if `compares` hold, and says whether they did.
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

/// Notes that a member is removed, before it is: afterwards nobody may be left to do it.
pub(crate) async fn write_tombstone(store: &dyn Store, member: MemberId) -> Result<(), Error> {
    let put = Put::new(SYNOD, format!("{REMOVED_PREFIX}{member}").as_str(), Vec::new());
    store.txn(Txn::new(vec![Op::Put(put)])).await?;
    Ok(())
}

/// Forgets the record of a member that was removed.
pub(crate) async fn remove(store: &dyn Store, member: MemberId) -> Result<(), Error> {
    let delete = DeleteRange::new(SYNOD, KeyRange::key(key(member).as_str()));
    store.txn(Txn::new(vec![Op::Delete(delete)])).await?;
    Ok(())
}
