//! Applies the commands of `synod-znode` to a keyspace.

use alloc::vec::Vec;

use synod_base::{Bytes, KeyspaceId, LeaseId, LogIndex, Revision, Time};
use synod_znode::{KeyWrite, KeyWrites, SessionEntry, TreeCommand, TreeKeys, TreeStorage};

use crate::event::weight;
use crate::keyspace::Keyspace;
use crate::lease::LeaseTable;
use crate::{ApplyEffects, CommandOutcome, Error, KeyRange, Keyspaces, LeaseAttachment, OnExpiry};

impl Keyspaces {
    pub(crate) fn apply_tree(
        &mut self,
        index: LogIndex,
        now: Time,
        id: KeyspaceId,
        commands: &[TreeCommand],
    ) -> Result<ApplyEffects, Error> {
        let slot = self.slot(id)?;
        let (keyspace, leases) = (&mut self.keyspaces[slot], &mut self.leases);
        let mut tree =
            TreeKeyspace { keyspace, leases, index, now, changed: Vec::new(), events: 0 };
        let results = commands.iter().map(|it| synod_znode::execute(&mut tree, now, it)).collect();
        tree.keyspace.last_event_count = tree.events;
        Ok(ApplyEffects {
            outcome: CommandOutcome::Tree(results),
            changed: tree.changed,
            ..ApplyEffects::default()
        })
    }
}

struct TreeKeyspace<'a> {
    keyspace: &'a mut Keyspace,
    leases: &'a mut LeaseTable,
    index: LogIndex,
    now: Time,
    changed: Vec<(KeyspaceId, Revision)>,
    events: usize,
}

impl TreeKeys for TreeKeyspace<'_> {
    fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.keyspace.index.newest(key).map(|kv| &*kv.value)
    }
}

impl TreeStorage for TreeKeyspace<'_> {
    fn revision(&self) -> Revision {
        self.keyspace.revision
    }

    fn session(&self, key: &[u8]) -> Option<SessionEntry> {
        let kv = self.keyspace.index.newest(key)?;
        Some(SessionEntry::new(&kv.value, kv.lease, kv.mod_revision))
    }

    fn has_lease(&self, lease: LeaseId) -> bool {
        self.leases.get(lease).is_some()
    }

    fn keys_with_prefix(&self, prefix: &[u8]) -> Vec<Bytes> {
        self.keyspace.index.live(&KeyRange::prefix(prefix)).map(|kv| kv.key.clone()).collect()
    }

    fn has_capacity(&self, writes: &KeyWrites) -> bool {
        let Keyspace { quota_bytes, live_bytes, index, .. } = &*self.keyspace;
        let puts = writes.iter().filter_map(|(key, write)| Some((key.len(), write.value()?.len())));
        let added: u64 = puts.map(|(key_len, value_len)| weight(key_len, value_len)).sum();
        if *quota_bytes == 0 || live_bytes + added <= *quota_bytes {
            return true;
        }
        let freed: u64 = writes.keys().filter_map(|key| Some(index.newest(key)?.weight())).sum();
        added <= freed || live_bytes + added - freed <= *quota_bytes
    }

    fn commit(&mut self, writes: KeyWrites) {
        let id = self.keyspace.id;
        for (key, write) in writes {
            let (previous, lease) = match write {
                KeyWrite::Delete => (self.keyspace.delete(self.index, &key), None),
                KeyWrite::Put(value) => (self.keyspace.put(self.index, &key, value, None), None),
                KeyWrite::PutLeased(value, lease) => {
                    (self.keyspace.put(self.index, &key, value, Some(lease)), Some(lease))
                }
            };
            if let Some(old_lease) = previous.and_then(|kv| kv.lease) {
                self.leases.detach(id, &key, old_lease);
            }
            if let Some(lease) = lease {
                let attachment = LeaseAttachment { lease, on_expiry: OnExpiry::Detach };
                self.leases.attach(id, &key, attachment);
            }
        }
        self.events += self.keyspace.pending.len();
        self.changed.extend(self.keyspace.commit(self.now).map(|revision| (id, revision)));
    }
}
