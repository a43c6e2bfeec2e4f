//! The replicated state of leases. The replica decides when a lease expires.

use core::time::Duration;

use alloc::vec::Vec;

use synod_base::{Bytes, Digest, Encode, KeyspaceId, LeaseId, LogIndex, Time};

use crate::snapshot_map::SnapshotMap;
use crate::{Error, LeaseAttachment, OnExpiry};

const TTL_MIN: Duration = Duration::from_secs(1);
const TTL_MAX: Duration = Duration::from_secs(9_000_000_000);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lease {
    pub id: LeaseId,
    /// Time to live without a renewal.
    pub ttl: Duration,
    /// A group-wide grant counter. An expiry includes it, so that it cannot affect a later lease
    /// with the same id.
    pub generation: u64,
    /// The timestamp of the granting entry.
    pub granted_at: Time,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachedKey {
    pub keyspace: KeyspaceId,
    pub key: Bytes,
    pub on_expiry: OnExpiry,
}

pub(crate) type AttachmentKey = (LeaseId, KeyspaceId, Bytes);

/// All leases of a group with their attachments.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaseTable {
    pub(crate) table: SnapshotMap<LeaseId, Lease>,
    pub(crate) attachments: SnapshotMap<AttachmentKey, OnExpiry>,
    /// The most recently assigned generation.
    pub(crate) generation: u64,
    digest: Digest,
    scratch: Vec<u8>,
}

impl LeaseTable {
    pub(crate) fn get(&self, id: LeaseId) -> Option<&Lease> {
        self.table.get(&id)
    }

    /// Returns the keys attached to `id`, ordered by keyspace and key.
    pub(crate) fn keys(&self, id: LeaseId) -> Vec<AttachedKey> {
        let from = (id, KeyspaceId::new(0), Bytes::default());
        self.attachments
            .iter_from(&from)
            .take_while(|((lease, ..), _)| *lease == id)
            .map(|((_, keyspace, key), on_expiry)| AttachedKey {
                keyspace: *keyspace,
                key: key.clone(),
                on_expiry: *on_expiry,
            })
            .collect()
    }

    /// Grants a lease. If `id` is zero, an id is derived from the entry's index.
    pub(crate) fn grant(
        &mut self,
        index: LogIndex,
        id: LeaseId,
        ttl: Duration,
        now: Time,
    ) -> Result<Lease, Error> {
        if !(TTL_MIN..=TTL_MAX).contains(&ttl) {
            return Err(Error::LeaseTtlOutOfRange);
        }
        let id = if id == LeaseId::new(0) { self.unused_id(index) } else { id };
        if self.table.get(&id).is_some() {
            return Err(Error::LeaseExists(id));
        }
        self.generation += 1;
        let lease = Lease { id, ttl, generation: self.generation, granted_at: now };
        self.restore(lease.clone());
        Ok(lease)
    }

    /// Inserts a lease without validation.
    pub(crate) fn restore(&mut self, lease: Lease) {
        lease_digest_item(&lease, &mut self.scratch);
        self.digest.add(&self.scratch);
        self.table.insert(lease.id, lease);
    }

    /// Removes a lease whose keys are detached already.
    pub(crate) fn remove(&mut self, id: LeaseId) {
        if let Some(lease) = self.table.remove(&id) {
            lease_digest_item(&lease, &mut self.scratch);
            self.digest.remove(&self.scratch);
        }
    }

    pub(crate) fn attach(&mut self, keyspace: KeyspaceId, key: &Bytes, attach: LeaseAttachment) {
        let attachment = (attach.lease, keyspace, key.clone());
        attachment_digest_item(&attachment, attach.on_expiry, &mut self.scratch);
        self.digest.add(&self.scratch);
        if let Some(old) = self.attachments.insert(attachment.clone(), attach.on_expiry) {
            attachment_digest_item(&attachment, old, &mut self.scratch);
            self.digest.remove(&self.scratch);
        }
    }

    pub(crate) fn detach(&mut self, keyspace: KeyspaceId, key: &Bytes, lease: LeaseId) {
        let attachment = (lease, keyspace, key.clone());
        if let Some(old) = self.attachments.remove(&attachment) {
            attachment_digest_item(&attachment, old, &mut self.scratch);
            self.digest.remove(&self.scratch);
        }
    }

    pub(crate) fn digest(&self) -> Digest {
        self.digest
    }

    /// Recomputes the digest from scratch.
    pub(crate) fn recomputed_digest(&self) -> Digest {
        let mut digest = Digest::default();
        let mut item = Vec::new();
        for (_, lease) in self.table.iter() {
            lease_digest_item(lease, &mut item);
            digest.add(&item);
        }
        for (attachment, on_expiry) in self.attachments.iter() {
            attachment_digest_item(attachment, *on_expiry, &mut item);
            digest.add(&item);
        }
        digest
    }

    /// Deterministically picks an unused id that is positive as an `i64`, as etcd clients require.
    fn unused_id(&self, index: LogIndex) -> LeaseId {
        // The finalizer of SplitMix64: a bijection, so ids of different entries differ.
        let mut mixed = index.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        loop {
            mixed &= u64::MAX >> 1;
            if mixed != 0 && self.table.get(&LeaseId::new(mixed)).is_none() {
                return LeaseId::new(mixed);
            }
            mixed += 1;
        }
    }
}

fn lease_digest_item(lease: &Lease, item: &mut Vec<u8>) {
    item.clear();
    item.push(crate::digest::LEASE);
    lease.encode(item);
}

fn attachment_digest_item(attachment: &AttachmentKey, on_expiry: OnExpiry, item: &mut Vec<u8>) {
    item.clear();
    item.push(crate::digest::ATTACHMENT);
    attachment.0.encode(item);
    attachment.1.encode(item);
    attachment.2.encode(item);
    on_expiry.encode(item);
}
