//! Requests.

mod decode;
mod encode;

use synod_base::Revision;
use synod_znode::ZnodeOp;

pub use decode::RequestError;

/// The numbers of the request types.
pub mod opcode {
    pub const CLOSE_SESSION: i32 = -11;
    /// Marks a part of a multi's response that is an error code.
    pub const ERROR: i32 = -1;
    pub const CREATE: i32 = 1;
    pub const DELETE: i32 = 2;
    pub const EXISTS: i32 = 3;
    pub const GET_DATA: i32 = 4;
    pub const SET_DATA: i32 = 5;
    pub const GET_ACL: i32 = 6;
    pub const SET_ACL: i32 = 7;
    pub const GET_CHILDREN: i32 = 8;
    pub const SYNC: i32 = 9;
    pub const PING: i32 = 11;
    pub const GET_CHILDREN2: i32 = 12;
    pub const CHECK: i32 = 13;
    pub const MULTI: i32 = 14;
    pub const CREATE2: i32 = 15;
    pub const RECONFIG: i32 = 16;
    pub const CHECK_WATCHES: i32 = 17;
    pub const REMOVE_WATCHES: i32 = 18;
    pub const CREATE_CONTAINER: i32 = 19;
    pub const CREATE_TTL: i32 = 21;
    pub const MULTI_READ: i32 = 22;
    pub const AUTH: i32 = 100;
    pub const SET_WATCHES: i32 = 101;
    pub const SASL: i32 = 102;
    pub const GET_EPHEMERALS: i32 = 103;
    pub const GET_ALL_CHILDREN_NUMBER: i32 = 104;
    pub const SET_WATCHES2: i32 = 105;
    pub const ADD_WATCH: i32 = 106;
    pub const WHO_AM_I: i32 = 107;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    AddWatch { path: String, is_recursive: bool },
    Auth { scheme: String, credentials: Option<Vec<u8>> },
    CheckWatches { path: String, kinds: WatchKinds },
    CloseSession,
    GetAcl { path: String },
    GetAllChildrenNumber { path: String },
    GetEphemerals { prefix: String },
    Multi(Vec<WriteOp>),
    MultiRead(Vec<ReadOp>),
    Ping,
    Read(ReadOp),
    Reconfig,
    RemoveWatches { path: String, kinds: WatchKinds },
    Sasl,
    SetWatches(Box<SetWatches>),
    Sync { path: String },
    WhoAmI,
    Write(WriteOp),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteOp {
    /// Decides the form of the result: only [`opcode::CREATE`] returns a path without a stat.
    pub opcode: i32,
    pub op: ZnodeOp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadOp {
    pub kind: ReadKind,
    pub path: String,
    /// Whether to leave a one-shot watch.
    pub watch: bool,
}

/// The discriminants are the opcodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub enum ReadKind {
    Children = opcode::GET_CHILDREN,
    ChildrenWithStat = opcode::GET_CHILDREN2,
    Data = opcode::GET_DATA,
    Exists = opcode::EXISTS,
}

/// The watches that a client restores after it has reconnected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SetWatches {
    /// A one-shot watch fires at once if its node has changed since.
    pub relative_zxid: Revision,
    pub data: Vec<String>,
    /// Watches on nodes that did not exist.
    pub exist: Vec<String>,
    pub children: Vec<String>,
    pub persistent: Vec<String>,
    pub recursive: Vec<String>,
}

/// A set of kinds of watch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchKinds(u8);

impl WatchKinds {
    pub const CHILDREN: Self = Self(1);
    pub const DATA: Self = Self(2);
    pub const PERSISTENT: Self = Self(4);
    pub const RECURSIVE: Self = Self(8);
    pub const ANY: Self = Self(15);

    /// The protocol's watcher types, which count from 1.
    const TYPES: [Self; 5] =
        [Self::CHILDREN, Self::DATA, Self::ANY, Self::PERSISTENT, Self::RECURSIVE];

    pub(crate) fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub(crate) fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

/// The `flags` of a create.
mod create_mode {
    pub(super) const PERSISTENT: i32 = 0;
    pub(super) const EPHEMERAL: i32 = 1;
    pub(super) const PERSISTENT_SEQUENTIAL: i32 = 2;
    pub(super) const EPHEMERAL_SEQUENTIAL: i32 = 3;
    pub(super) const CONTAINER: i32 = 4;
    pub(super) const TTL: i32 = 5;
    pub(super) const TTL_SEQUENTIAL: i32 = 6;
}
