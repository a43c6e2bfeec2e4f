//! What a replica wants done: the machine's outputs, with Raft's messages among them.

use alloc::vec::Vec;

use synod_raft::RaftMessage;

/// Something to do.
pub type Output = synod_machine::MachineOutput<RaftMessage>;

/// What a step wants done, in order.
pub type Outputs = Vec<Output>;

pub(crate) type Machine = synod_machine::Machine<RaftMessage>;
