//! What a member says when it stops because the leader lacks committed entries.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use synod_base::{KeyspaceId, LogIndex, Revision};
use synod_keyspace::Keyspaces;
use synod_raft::CommitConflict;

/// `keyspaces` should have applied the entries that are denied, or fewer revisions are named.
pub(crate) fn describe_conflict(conflict: CommitConflict, keyspaces: &Keyspaces) -> String {
    let CommitConflict { leader, first, has_earlier, last } = conflict;
    let spans = keyspaces.names().filter_map(|(keyspace, name)| {
        let (oldest, newest) = revisions_from(keyspaces, keyspace, first)?;
        Some(format!("revisions {oldest} to {newest} of keyspace {name}"))
    });
    let spans: Vec<String> = spans.collect();
    let revisions =
        if spans.is_empty() { String::new() } else { format!(" ({})", spans.join(", ")) };
    let earlier = if has_earlier { "" } else { ", and perhaps earlier ones" };
    format!(
        "the cluster has lost committed writes: its leader {leader} lacks log entries {first} to \
         {last}{revisions}{earlier}. This member keeps them. To go on with them, stop all members \
         and start this one with --force-new-cluster; to give them up, remove this member and join \
         it again with an empty directory"
    )
}

/// The oldest and the newest revision that the entries from `first` on have made, as far as the history reaches.
fn revisions_from(
    keyspaces: &Keyspaces,
    keyspace: KeyspaceId,
    first: LogIndex,
) -> Option<(Revision, Revision)> {
    let newest = keyspaces.revision(keyspace).ok()?;
    let is_conflicting = |revision: &Revision| {
        keyspaces.events(keyspace, *revision).next().is_some_and(|event| event.index >= first)
    };
    let oldest = (1..=newest.get()).rev().map(Revision::new).take_while(is_conflicting).last()?;
    Some((oldest, newest))
}
