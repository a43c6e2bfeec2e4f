//! Decides what a node may read and write through a server's API port.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use synod_controller::VersionedRecord;
use synod_crypto::sha256;
use synod_jobs::format::StoredValue;
use synod_jobs::keys::{self, ObjectKey};
use synod_peers::InstanceOwner;
use synod_placement::{InstanceStatus, Node};
use synod_registry::{Registration, StableAddress};
use synod_store::{
    Compare, DeleteRange, KeyCheck, KeyRange, KeyspaceId, LeaseChange, LeaseId, OnExpiry, Op, Put,
    RangeRequest, SYNOD, Txn, ValueChange,
};

use super::discovery_rights;

/// The low bits of a lease's id are random, and the others identify its node. Any server can thus
/// check the owner without a record.
const LEASE_SERIAL_MASK: u64 = (1 << 24) - 1;

/// The owners of the instances that a transaction names, by app and id. `None` means not placed.
pub(super) type InstanceOwners = BTreeMap<(String, String), Option<InstanceOwner>>;

pub(super) struct NodeRights {
    pub(super) name: String,
    pub(super) consul: Option<KeyspaceId>,
    lease_prefix: u64,
}

impl NodeRights {
    pub(super) fn new(name: &str, id: &str) -> Self {
        let digest = sha256(id.as_bytes());
        let hash = digest[..8].iter().fold(0, |hash, byte| hash << 8 | u64::from(*byte));
        // Lease ids are positive as `i64`.
        Self {
            name: name.to_owned(),
            consul: None,
            lease_prefix: (hash >> 2 | 1 << 62) & !LEASE_SERIAL_MASK,
        }
    }

    pub(super) fn lease(&self, random: u64) -> LeaseId {
        LeaseId::new(self.lease_prefix | random & LEASE_SERIAL_MASK)
    }

    pub(super) fn owns_lease(&self, lease: LeaseId) -> bool {
        lease.get() & !LEASE_SERIAL_MASK == self.lease_prefix
    }

    /// Checks both branches of `txn` at every depth. The error describes the refused action.
    ///
    /// An agent reports statuses in batches, each conditional on its instance. A report for an
    /// instance that the node has lost is removed, so that it does not block the others.
    pub(super) fn filter(&self, txn: &mut Txn, owners: &InstanceOwners) -> Result<(), String> {
        if !txn.compares.iter().all(|compare| self.allows_compare(compare)) {
            return Err("compare values, or keys of another keyspace".to_owned());
        }
        for op in txn.then.iter_mut().chain(&mut txn.otherwise) {
            match op {
                Op::Txn(nested) if self.is_stale_report(nested, owners) => *nested = Txn::default(),
                Op::Txn(nested) => self.filter(nested, owners)?,
                Op::Range(request) if self.allows_range(request) => {}
                Op::Put(put) if self.allows_put(put, owners) => {}
                Op::Delete(delete) if self.allows_delete(delete, owners) => {}
                op => {
                    return Err(match written_key(op) {
                        Some(key) => format!("make this change to {key:?}"),
                        None => "use this operation in a transaction".to_owned(),
                    });
                }
            }
        }
        Ok(())
    }

    pub(super) fn allows_read(&self, keyspace: KeyspaceId, range: &KeyRange) -> bool {
        keyspace == SYNOD
            || (Some(keyspace) == self.consul && discovery_rights::allows_read(&self.name, range))
    }

    /// Refuses sorting, since an order by value would reveal redacted text.
    pub(super) fn allows_range(&self, request: &RangeRequest) -> bool {
        self.allows_read(request.keyspace, &request.range) && request.sort.is_none()
    }

    /// Refuses value compares, which would reveal redacted text by bisection.
    fn allows_compare(&self, compare: &Compare) -> bool {
        self.allows_read(compare.keyspace, &compare.range)
            && !matches!(compare.check, KeyCheck::Value(..))
    }

    fn is_stale_report(&self, txn: &Txn, owners: &InstanceOwners) -> bool {
        let ([compare], [Op::Put(put)], []) = (&*txn.compares, &*txn.then, &*txn.otherwise) else {
            return false;
        };
        let Some(ObjectKey::Status { app, id }) = ObjectKey::parse(&put.key) else { return false };
        compare.range == KeyRange::key(keys::instance(app, id))
            && owner(&keys::status(app, id), owners).is_none_or(|owner| owner.node != self.name)
    }

    /// Also checks the value, because readers trust the names in it, and the control loop leaves an
    /// app with an unreadable record alone.
    fn allows_put(&self, put: &Put, owners: &InstanceOwners) -> bool {
        let Put { keyspace, key, suffix: None, value: ValueChange::Set(value), lease, .. } = put
        else {
            return false;
        };
        let has_own_lease = matches!(lease, LeaseChange::Set(attachment)
            if self.owns_lease(attachment.lease) && attachment.on_expiry == OnExpiry::Delete);
        let has_no_lease = *lease == LeaseChange::Clear;
        if Some(*keyspace) == self.consul {
            return (has_own_lease || has_no_lease)
                && discovery_rights::allows_put(&self.name, key, has_own_lease);
        }
        let Some(key) = str::from_utf8(key).ok().filter(|_| *keyspace == SYNOD) else {
            return false;
        };
        let instance = owner(key, owners).filter(|owner| owner.node == self.name);
        if let Some(key) = Registration::parse_key(key) {
            return (has_own_lease || *lease == LeaseChange::Keep)
                && instance.is_some_and(|instance| instance.service == key.service)
                && Registration::decode(&key, value).is_ok_and(|new| new.node == self.name);
        }
        if let Some(address) = StableAddress::parse_key(key) {
            return has_no_lease
                && StableAddress::node_of(key) == Some(&self.name)
                && StableAddress::decode(&address, value).is_ok_and(|new| new.host.is_loopback());
        }
        match ObjectKey::parse(key.as_bytes()) {
            Some(ObjectKey::Node { node }) if node == self.name => {
                has_own_lease && Node::decode(value).is_ok_and(|new| new.name == node)
            }
            Some(ObjectKey::Status { id, .. }) if instance.is_some() => {
                has_no_lease && InstanceStatus::decode(value).is_ok_and(|new| new.id == id)
            }
            _ => false,
        }
    }

    fn allows_delete(&self, delete: &DeleteRange, owners: &InstanceOwners) -> bool {
        let KeyRange::Key(key) = &delete.range else { return false };
        if Some(delete.keyspace) == self.consul {
            return discovery_rights::allows_delete(&self.name, key);
        }
        let Some(key) = str::from_utf8(key).ok().filter(|_| delete.keyspace == SYNOD) else {
            return false;
        };
        if Registration::parse_key(key).is_some() {
            // An agent may deregister an instance after the control loop has deleted it.
            return owner(key, owners).is_none_or(|owner| owner.node == self.name);
        }
        key == keys::node(&self.name) || StableAddress::node_of(key) == Some(&self.name)
    }
}

/// Adds an empty entry for each instance whose status or registration `txn` writes.
pub(super) fn collect_instances(txn: &Txn, owners: &mut InstanceOwners) {
    for op in txn.then.iter().chain(&txn.otherwise) {
        match op {
            Op::Txn(nested) => collect_instances(nested, owners),
            op => owners.extend(written_key(op).and_then(instance_of).map(|id| (id, None))),
        }
    }
}

fn written_key(op: &Op) -> Option<&str> {
    match op {
        Op::Put(Put { key, .. }) | Op::Delete(DeleteRange { range: KeyRange::Key(key), .. }) => {
            str::from_utf8(key).ok()
        }
        _ => None,
    }
}

fn instance_of(key: &str) -> Option<(String, String)> {
    match ObjectKey::parse(key.as_bytes()) {
        Some(ObjectKey::Status { app, id }) => Some((app.to_owned(), id.to_owned())),
        _ => Registration::parse_key(key).map(|key| (key.app, key.instance)),
    }
}

fn owner<'a>(key: &str, owners: &'a InstanceOwners) -> Option<&'a InstanceOwner> {
    owners.get(&instance_of(key)?)?.as_ref()
}
