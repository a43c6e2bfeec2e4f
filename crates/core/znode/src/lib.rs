//! ZooKeeper's tree of *znodes*, stored as keys.
//!
//! The store applies a [`TreeCommand`] with [`execute`], on every member. A write therefore needs
//! no prior read, and writes under one parent do not conflict. Each write that changes something
//! commits one revision, which is its zxid.
//!
//! The effect of a command and the format of the records are part of the store's feature level.
//! Changing either needs a new level.
//!
//! This crate does not know the wire protocol, connections or watches.

#![no_std]

extern crate alloc;

mod acl;
mod change;
mod codec;
mod command;
mod error;
mod execute;
pub mod keys;
pub mod path;
mod record;
mod session;
mod storage;
mod znode;

pub use acl::{AclEntry, Identity, Permissions, StoredAcl};
pub use change::{ChangeKind, NodeChange};
pub use command::{
    ANY_VERSION, ImportedNode, OpResult, TreeCommand, TreeWrite, WriteError, WriteResult, ZnodeOp,
};
pub use error::ErrorCode;
pub use execute::execute;
pub use record::{ChildrenRecord, NodeKind, NodeRecord, SessionRecord};
pub use session::{PasswordHash, SessionId};
pub use storage::{KeyWrite, KeyWrites, SessionEntry, TreeKeys, TreeStorage};
pub use znode::{Stat, Znode};

/// The keyspace that holds the tree.
pub const KEYSPACE: &str = "zookeeper";
