//! Records steps while a replica runs.

use alloc::collections::VecDeque;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::mem;

use synod_base::{Encode, KeyspaceId, Time, checksum, encode_to_vec};
use synod_keyspace::{Command, CommandRequest, Op, Put, RequestLimits, RequestOrigin, Txn};

use crate::flight::codec::{checksum_outputs, encode_input};
use crate::flight::image::RecordedImage;
use crate::flight::recording::{MAGIC, OpenArguments, VERSION};
use crate::{
    BootstrapConfig, DirectoryImage, Replica, ReplicaInput, ReplicaOptions, ReplicaOutput,
    RequestToken,
};

/// The memory used by each queued step in addition to its encoding.
const STEP_OVERHEAD: usize = 64;

/// Keeps a replica's latest steps, up to a size limit.
#[derive(Debug)]
pub struct FlightRecorder {
    bytes_max: usize,
    limits: RequestLimits,
    /// The encoded `OpenArguments`.
    open_args: Vec<u8>,
    /// Files with content that was only in the page cache at startup.
    unsynced: Vec<String>,
    /// The encoded complete steps, oldest first.
    steps: VecDeque<Vec<u8>>,
    bytes: usize,
    /// The number of steps evicted to stay within the limit.
    dropped_steps: u64,
    /// The encoded inputs of the current step.
    inputs: Vec<u8>,
    input_count: u32,
}

impl FlightRecorder {
    /// Creates a recorder that keeps about `bytes_max` bytes of steps. It also captures the disk
    /// content, unless that exceeds another `bytes_max`. Call this before opening the replica with
    /// the same arguments.
    #[must_use]
    pub fn new(
        bytes_max: usize,
        now: Time,
        options: &ReplicaOptions,
        bootstrap: &BootstrapConfig,
        seed: u64,
        image: &impl DirectoryImage,
    ) -> Self {
        let image = RecordedImage::capture(image, bytes_max);
        let open_args =
            OpenArguments { now, options: *options, bootstrap: bootstrap.clone(), seed, image };
        Self {
            bytes_max,
            limits: synod_machine::MachineOptions::from(options).keyspaces().limits,
            open_args: encode_to_vec(&open_args),
            unsynced: Vec::new(),
            steps: VecDeque::new(),
            bytes: 0,
            dropped_steps: 0,
            inputs: Vec::new(),
            input_count: 0,
        }
    }

    /// Records the outputs of [`Replica::open`].
    pub fn record_open(&mut self, now: Time, replica: &Replica, outputs: &[ReplicaOutput]) {
        let copied = replica.recovery_report().unsynced_files.iter();
        self.unsynced = copied.map(ToString::to_string).collect();
        self.flush(now, outputs);
    }

    /// Records an input. Call this before the replica handles it.
    pub fn record_input(&mut self, now: Time, input: &ReplicaInput) {
        now.encode(&mut self.inputs);
        match input {
            // An invalid request may not be decodable, and is rejected whatever its content, so
            // record a stand-in.
            ReplicaInput::Propose { token, request }
                if request.command.check(&self.limits).is_err() =>
            {
                encode_input(&invalid_proposal(*token), &mut self.inputs);
            }
            input => encode_input(input, &mut self.inputs),
        }
        self.input_count += 1;
    }

    /// Finishes the current step with the outputs of the replica's flush.
    pub fn flush(&mut self, now: Time, outputs: &[ReplicaOutput]) {
        let mut step = Vec::with_capacity(self.inputs.len() + 24);
        self.input_count.encode(&mut step);
        step.append(&mut self.inputs);
        now.encode(&mut step);
        checksum_outputs(outputs).encode(&mut step);
        self.input_count = 0;
        self.bytes += step.len() + STEP_OVERHEAD;
        self.steps.push_back(step);
        while self.bytes > self.bytes_max
            && let Some(oldest) = self.steps.pop_front()
        {
            self.bytes -= oldest.len() + STEP_OVERHEAD;
            self.dropped_steps += 1;
        }
        // Free a buffer that a burst has enlarged.
        if self.inputs.capacity() > 64 << 10 {
            mem::take(&mut self.inputs);
        }
    }

    /// Encodes the recording for [`FlightRecording::read`](crate::FlightRecording::read). Omits the
    /// inputs since the last flush.
    #[must_use]
    pub fn recording(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        VERSION.encode(&mut out);
        self.open_args.encode(&mut out);
        self.unsynced.encode(&mut out);
        self.dropped_steps.encode(&mut out);
        let count = u32::try_from(self.steps.len()).expect("step count fits in u32");
        count.encode(&mut out);
        for step in &self.steps {
            out.extend_from_slice(step);
        }
        checksum(0, &out).encode(&mut out);
        out
    }
}

/// Returns a proposal with an empty key, which is rejected regardless of the state.
fn invalid_proposal(token: RequestToken) -> ReplicaInput {
    let put = Put::new(KeyspaceId::new(1), "", "");
    let command = Command::Txn(Txn::new(alloc::vec![Op::Put(put)]));
    ReplicaInput::Propose {
        token,
        request: CommandRequest { origin: RequestOrigin::default(), time: Time::ZERO, command },
    }
}
