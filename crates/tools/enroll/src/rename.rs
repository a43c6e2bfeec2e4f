//! Renames a node in the records of a store that nothing else is using.

use anyhow::Result;
use futures_util::future::try_join_all;
use serde_json::Value;
use synod_controller::{FIRST_FORMAT, encode, list};
use synod_store::{DeleteRange, KeyRange, LeaseChange, Op, Put, SYNOD, Store, Txn};

/// The key prefixes of the records that name a node, and the JSON pointers of the name.
const NODE_FIELDS: [(&str, &[&str]); 3] = [
    ("jobs/", &["/surroundings/node", "/stable/surroundings/node"]),
    ("instances/", &["/node"]),
    ("registry/", &["/node"]),
];
const CONCURRENT_WRITES: usize = 32;

pub(crate) async fn rename_node(store: &dyn Store, old: &str, new: &str) -> Result<()> {
    let mut puts = Vec::new();
    for (prefix, pointers) in NODE_FIELDS {
        for kv in list(store, SYNOD, &[KeyRange::prefix(prefix)]).await?.kvs {
            if let Some(value) = renamed(&kv.value, pointers, old, new) {
                puts.push(Put {
                    lease: LeaseChange::Keep,
                    ..Put::new(SYNOD, kv.key.clone(), value)
                });
            }
        }
    }
    let [old_prefix, new_prefix] = [old, new].map(|name| format!("node-addresses/{name}/"));
    let addresses = KeyRange::prefix(old_prefix.clone());
    for kv in list(store, SYNOD, std::slice::from_ref(&addresses)).await?.kvs {
        let key = kv.key.to_text_lossy().replacen(&old_prefix, &new_prefix, 1);
        puts.push(Put::new(SYNOD, key, kv.value.clone()));
    }
    for puts in puts.chunks(CONCURRENT_WRITES) {
        try_join_all(puts.iter().map(|put| store.txn(Txn::new(vec![Op::Put(put.clone())]))))
            .await?;
    }
    let stale = [addresses, KeyRange::key(format!("nodes/{old}"))];
    store
        .txn(Txn::new(stale.map(|range| Op::Delete(DeleteRange::new(SYNOD, range))).into()))
        .await?;
    Ok(())
}

/// Returns the record with the new name and in its old format, if it has the old name.
fn renamed(bytes: &[u8], pointers: &[&str], old: &str, new: &str) -> Option<Vec<u8>> {
    let mut json: Value = serde_json::from_slice(bytes).ok()?;
    let (format, record) = match json.get("format").and_then(Value::as_u64) {
        Some(format) => (u32::try_from(format).ok()?, json.get_mut("value")?),
        None => (FIRST_FORMAT, &mut json),
    };
    let mut has_changed = false;
    for pointer in pointers {
        if let Some(name) = record.pointer_mut(pointer).filter(|name| *name == old) {
            (*name, has_changed) = (new.into(), true);
        }
    }
    has_changed.then(|| encode(format, &*record).ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renames_only_node_field_in_any_format() {
        let rename = |text: &str| renamed(text.as_bytes(), &["/node"], "local", "s1");
        let (old, new) = (
            r#"{"env":{"node":"local"},"node":"local"}"#,
            r#"{"env":{"node":"local"},"node":"s1"}"#,
        );
        let wrapped = |value| format!(r#"{{"format":3,"value":{value}}}"#);
        assert_eq!(rename(old), Some(new.into()));
        assert_eq!(rename(&wrapped(old)), Some(wrapped(new).into()));
        assert_eq!(rename(new), None);
    }
}
