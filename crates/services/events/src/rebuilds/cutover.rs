//! The transaction that replaces a subscription's state with that of its rebuild.

use synod_controller::{RangeListing, list};
use synod_store::{
    Compare, CompareOp, DeleteRange, Error, KeyCheck, KeyRange, KeyValue, KeyspaceId, Op, Put,
    Revision, Store,
};

use crate::rebuild_subscription::rebuild_name;
use crate::storage::{
    checkpoint_key, copy_key, dead_letters_prefix, decode_checkpoint, encode_checkpoint,
};

/// The maximum number of dead letters to carry over. A rebuild with more is aborted.
pub(super) const DEAD_LETTERS_MAX: usize = 100;

/// Returns the conditions and operations of the cutover, or `None` if there are too many dead
/// letters.
pub(super) async fn cutover_txn(
    store: &dyn Store,
    keyspace: KeyspaceId,
    base: &str,
    directory: u32,
) -> Result<Option<(Vec<Compare>, Vec<Op>)>, Error> {
    let rebuild = rebuild_name(base, directory);
    let keys = [checkpoint_key(base), checkpoint_key(&rebuild)];
    let dead_range = KeyRange::prefix(dead_letters_prefix(&rebuild));
    let ranges = [KeyRange::key(&*keys[0]), KeyRange::key(&*keys[1]), dead_range.clone()];
    let RangeListing { kvs, .. } = list(store, keyspace, &ranges).await?;
    let find = |key: &str| kvs.iter().find(|kv| *kv.key == *key.as_bytes());
    let unchanged = |key: &String| {
        let version = find(key).map_or(Revision::ZERO, |kv| kv.mod_revision);
        let check = KeyCheck::ModRevision(CompareOp::Equal, version);
        Compare { keyspace, range: KeyRange::key(&**key), check }
    };
    let compares = keys.iter().map(unchanged).collect();
    let is_dead_letter = |kv: &&std::sync::Arc<KeyValue>| dead_range.contains(&kv.key);
    let dead: Vec<_> = kvs.iter().filter(is_dead_letter).collect();
    if dead.len() > DEAD_LETTERS_MAX {
        return Ok(None);
    }
    let mut ops = Vec::new();
    let [current, next] = [&keys[0], &keys[1]].map(|key| find(key).map(|kv| decode_checkpoint(kv)));
    if let Some(Ok(mut next)) = next {
        let current = current.and_then(Result::ok).unwrap_or_default();
        next.moves = current.moves.wrapping_add(1);
        let copies = current.copies.iter().map(|position| KeyRange::key(copy_key(base, *position)));
        ops.extend(copies.map(|copy| delete(keyspace, copy)));
        ops.push(Op::Put(Put::new(keyspace, &*keys[0], encode_checkpoint(&next))));
    }
    // Delete the old directory's dead letters. A transaction may write each key only once, so
    // delete the gaps between the new ones.
    let mut from = dead_letters_prefix(base).into_bytes();
    for letter in dead {
        let position = &letter.key[dead_letters_prefix(&rebuild).len()..];
        let key = [dead_letters_prefix(base).as_bytes(), position].concat();
        ops.push(delete(keyspace, KeyRange::Span(from.into(), key.clone().into())));
        ops.push(Op::Put(Put::new(keyspace, key.clone(), letter.value.clone())));
        from = [&*key, b"\0"].concat();
    }
    let end = format!("dead/{base}0").into_bytes();
    ops.push(delete(keyspace, KeyRange::Span(from.into(), end.into())));
    ops.push(delete(keyspace, KeyRange::key(&*keys[1])));
    ops.push(delete(keyspace, dead_range));
    Ok(Some((compares, ops)))
}

fn delete(keyspace: KeyspaceId, range: KeyRange) -> Op {
    Op::Delete(DeleteRange::new(keyspace, range))
}
