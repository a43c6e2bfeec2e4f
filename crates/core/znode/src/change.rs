//! The changes that trigger watches.

use alloc::string::String;

use synod_base::Bytes;

/// One step of a write. The keys of a revision show only a multi's net effect, so a multi also
/// stores its steps, at [`keys::MULTI`](crate::keys::MULTI).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeChange {
    pub path: String,
    pub kind: ChangeKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    Created {
        /// The new node's [`StoredAcl`](crate::StoredAcl), which decides who gets the event.
        acl: Bytes,
    },
    DataChanged,
    Deleted,
}
