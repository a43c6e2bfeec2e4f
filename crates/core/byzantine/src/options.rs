//! What a replica is made with.

use core::time::Duration;

/// All members of a cluster must have the same options.
#[derive(Clone, Copy, Debug)]
pub struct PbftReplicaOptions {
    pub machine: synod_machine::MachineOptions,
    pub pbft: synod_pbft::PbftOptions,
    /// How long the member's own fronts wait for an answer.
    pub request_timeout: Duration,
    /// Bytes of the newest replies that are kept for clients which ask again.
    pub replies_bytes_max: usize,
}

impl Default for PbftReplicaOptions {
    fn default() -> Self {
        // The batches since the older of two snapshots stay in memory.
        let machine =
            synod_machine::MachineOptions { snapshot_after_bytes: 16 << 20, ..Default::default() };
        Self {
            machine,
            pbft: synod_pbft::PbftOptions::default(),
            request_timeout: Duration::from_secs(7),
            replies_bytes_max: 32 << 20,
        }
    }
}
