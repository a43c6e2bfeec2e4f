//! The error message of a member that halts because the leader lacks committed entries.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use synod_base::{KeyspaceId, LogIndex, Revision};
use synod_keyspace::Keyspaces;
use synod_raft::CommitConflict;

/// Formats the message. It lists only the revisions of conflicting entries that `keyspaces` has
/// applied.
pub(crate) fn describe_conflict(conflict: CommitConflict, keyspaces: &Keyspaces) -> String {
    let CommitConflict { leader, first, has_earlier_entries, last } = conflict;
    let spans = keyspaces.names().filter_map(|(keyspace, name)| {
        let (oldest, newest) = revisions_from(keyspaces, keyspace, first)?;
        Some(format!("revisions {oldest} to {newest} of keyspace {name}"))
    });
    let spans: Vec<String> = spans.collect();
    let revisions =
        if spans.is_empty() { String::new() } else { format!(" ({})", spans.join(", ")) };
    let earlier = if has_earlier_entries { "" } else { ", and perhaps earlier ones" };
    format!(
        "the cluster has lost committed writes: its leader {leader} lacks log entries {first} to \
         {last}{revisions}{earlier}. This member keeps them. To recover them, stop all members \
         and start this one with --force-new-cluster; to discard them, remove this member and \
         join it again with an empty directory"
    )
}

/// Returns the oldest and newest revision created by entries from `first` on, within the retained
/// history.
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
