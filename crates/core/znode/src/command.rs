//! The commands that change the tree, and their results.

use alloc::string::String;
use alloc::vec::Vec;

use synod_base::{Bytes, Revision};

use crate::{AclEntry, ErrorCode, Identity, NodeKind, PasswordHash, SessionId, Stat};

/// The expected version that matches every version.
pub const ANY_VERSION: i32 = -1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TreeCommand {
    /// Deletes a container or TTL node that a member has found expired, unless it has children or
    /// another `mzxid` by now. Has no result.
    DeleteExpired { path: String, mzxid: Revision },
    /// Deletes the leaves at `removed`, and then writes `nodes`, ignoring ACLs. Parents must
    /// precede their children. Has one result.
    Import { removed: Vec<String>, nodes: Vec<ImportedNode> },
    /// Starts a session on an existing lease. Has one result, whose zxid is the session's epoch.
    OpenSession { session: SessionId, timeout_ms: u32, password: PasswordHash },
    /// Deletes a session and its ephemeral nodes, if the session has ended. Has no result.
    RemoveSession { session: SessionId },
    /// Gives a session a new epoch, so that the writes of its earlier connections fail. Has one
    /// result, whose zxid is that epoch.
    ResumeSession { session: SessionId, password: PasswordHash },
    /// Applies the writes of one connection in order. Has one result for each.
    Write { session: SessionId, epoch: Revision, identities: Vec<Identity>, writes: Vec<TreeWrite> },
}

/// An atomic change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TreeWrite {
    CloseSession,
    /// A multi, or a single operation.
    Ops(Vec<ZnodeOp>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ZnodeOp {
    Check {
        path: String,
        version: i32,
    },
    Create {
        path: String,
        data: Option<Bytes>,
        acl: Vec<AclEntry>,
        /// An ephemeral node belongs to the writing session, whichever id this has.
        kind: NodeKind,
        is_sequential: bool,
    },
    Delete {
        path: String,
        version: i32,
    },
    /// An operation with invalid arguments. It fails at its position in a multi.
    Invalid,
    SetAcl {
        path: String,
        acl: Vec<AclEntry>,
        version: i32,
    },
    SetData {
        path: String,
        data: Option<Bytes>,
        version: i32,
    },
}

/// A persistent node of another server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportedNode {
    pub path: String,
    pub data: Option<Bytes>,
    pub acl: Vec<AclEntry>,
    /// The node keeps its zxids, times, versions and sequence counter. Its children are counted
    /// again as they are imported.
    pub stat: Stat,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteResult {
    /// The keyspace's revision after the write, also if it failed or changed nothing.
    pub zxid: Revision,
    pub outcome: Result<Vec<OpResult>, WriteError>,
}

/// The first failure of a write, which then had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteError {
    /// The position of the operation that failed.
    pub index: u32,
    pub code: ErrorCode,
}

impl From<ErrorCode> for WriteError {
    fn from(code: ErrorCode) -> Self {
        Self { index: 0, code }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpResult {
    Created { path: String, stat: Stat },
    Done,
    Updated(Stat),
}
