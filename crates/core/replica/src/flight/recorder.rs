//! Keeping the newest steps while a replica runs.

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

/// Bytes that a step's queue entry takes beside its inputs.
const STEP_OVERHEAD: usize = 64;

/// Keeps the newest steps of a replica.
#[derive(Debug)]
pub struct FlightRecorder {
    bytes_max: usize,
    limits: RequestLimits,
    /// How the replica was opened, encoded.
    open_args: Vec<u8>,
    /// Files of which the disk then lacked what could be read.
    unsynced: Vec<String>,
    /// Whole steps, encoded, oldest first.
    steps: VecDeque<Vec<u8>>,
    bytes: usize,
    /// Steps that had to go.
    dropped: u64,
    /// The inputs of the step under way, encoded, and how many they are.
    inputs: Vec<u8>,
    input_count: u32,
}

impl FlightRecorder {
    /// A recorder of about `bytes_max` bytes, and as many again for what is on the disk at the
    /// opening, unless that is more. To be made before the replica is opened with the same values.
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
            dropped: 0,
            inputs: Vec::new(),
            input_count: 0,
        }
    }

    /// The replica was opened, and put these out.
    pub fn record_open(&mut self, now: Time, replica: &Replica, outputs: &[ReplicaOutput]) {
        let copied = replica.recovery_report().copied.iter();
        self.unsynced = copied.map(ToString::to_string).collect();
        self.flush(now, outputs);
    }

    /// The replica is about to take this input.
    pub fn record_input(&mut self, now: Time, input: &ReplicaInput) {
        now.encode(&mut self.inputs);
        match input {
            // It may not even be readable, and will be refused whatever it says.
            ReplicaInput::Propose { token, request }
                if request.command.check(&self.limits).is_err() =>
            {
                encode_input(&invalid_proposal(*token), &mut self.inputs);
            }
            input => encode_input(input, &mut self.inputs),
        }
        self.input_count += 1;
    }

    /// The replica was flushed, and put these out.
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
            self.dropped += 1;
        }
        // A burst leaves no large buffer behind.
        if self.inputs.capacity() > 64 << 10 {
            mem::take(&mut self.inputs);
        }
    }

    /// The recording so far, to be read with [`FlightRecording::read`](crate::FlightRecording::read). What was taken since the last
    /// flush is not in it.
    #[must_use]
    pub fn recording(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        VERSION.encode(&mut out);
        self.open_args.encode(&mut out);
        self.unsynced.encode(&mut out);
        self.dropped.encode(&mut out);
        let count = u32::try_from(self.steps.len()).expect("the bound keeps steps few");
        count.encode(&mut out);
        for step in &self.steps {
            out.extend_from_slice(step);
        }
        checksum(0, &out).encode(&mut out);
        out
    }
}

/// A proposal that is refused before anyone looks at the state: its key is empty.
fn invalid_proposal(token: RequestToken) -> ReplicaInput {
    let put = Put::new(KeyspaceId::new(1), "", "");
    let command = Command::Txn(Txn::new(alloc::vec![Op::Put(put)]));
    ReplicaInput::Propose {
        token,
        request: CommandRequest { origin: RequestOrigin::default(), time: Time::ZERO, command },
    }
}
