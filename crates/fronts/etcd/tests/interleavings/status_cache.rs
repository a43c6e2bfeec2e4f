//! A stub of `StatusCache` that tracks only the revision.

use std::sync::atomic::{AtomicU64, Ordering};

use synod_etcd_proto::etcdserverpb::ResponseHeader;
use synod_store::Revision;

use crate::convert::revision_number;

pub(crate) struct StatusCache(AtomicU64);

impl StatusCache {
    pub(crate) fn new() -> Self {
        Self(AtomicU64::new(1))
    }

    pub(crate) fn observe_revision(&self, revision: Revision) {
        self.0.fetch_max(revision.get(), Ordering::Relaxed);
    }

    pub(crate) fn revision(&self) -> Revision {
        Revision::new(self.0.load(Ordering::Relaxed))
    }

    pub(crate) fn header_at(&self, revision: Revision) -> ResponseHeader {
        self.observe_revision(revision);
        ResponseHeader { revision: revision_number(revision), ..ResponseHeader::default() }
    }
}
