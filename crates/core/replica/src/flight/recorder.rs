//! Keeping the newest steps while a replica runs.

use alloc::collections::VecDeque;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::mem;

use synod_base::{Encode, KeyspaceId, Time, checksum, encode_to_vec};
use synod_keyspace::{Command, CommandRequest, Op, Put, RequestLimits, RequestOrigin, Txn};

use crate::flight::codec::{encode_input, fold_outputs};
use crate::flight::image::RecordedImage;
use crate::flight::recording::{MAGIC, Opening, VERSION};
use crate::{BootstrapConfig, DirectoryImage, Input, Options, Output, Replica, RequestToken};

/// Bytes that a step's queue entry takes beside its inputs.
const STEP_OVERHEAD: usize = 64;

/// Keeps the newest steps of a replica.
#[derive(Debug)]
pub struct FlightRecorder {
    bytes_max: usize,
    limits: RequestLimits,
    /// How the replica was opened, encoded.
    opening: Vec<u8>,
    /// Files of which the disk then lacked what could be read.
    lacking: Vec<String>,
    /// Whole steps, encoded, oldest first.
    steps: VecDeque<Vec<u8>>,
    bytes: usize,
    /// Steps that had to go.
    dropped: u64,
    /// The inputs of the step under way, encoded, and how many they are.
    taken: Vec<u8>,
    count: u32,
}

impl FlightRecorder {
    /// A recorder of about `bytes_max` bytes, and as many again for what is on the disk at the
    /// opening, unless that is more. To be made before the replica is opened with the same values.
    #[must_use]
    pub fn new(
        bytes_max: usize,
        now: Time,
        options: &Options,
        fresh: &BootstrapConfig,
        seed: u64,
        image: &impl DirectoryImage,
    ) -> Self {
        let image = RecordedImage::capture(image, bytes_max);
        let opening = Opening { now, options: *options, fresh: fresh.clone(), seed, image };
        Self {
            bytes_max,
            limits: synod_machine::MachineOptions::from(options).keyspaces().limits,
            opening: encode_to_vec(&opening),
            lacking: Vec::new(),
            steps: VecDeque::new(),
            bytes: 0,
            dropped: 0,
            taken: Vec::new(),
            count: 0,
        }
    }

    /// The replica was opened, and put these out.
    pub fn opened(&mut self, now: Time, replica: &Replica, outputs: &[Output]) {
        let copied = replica.recovery_report().copied.iter();
        self.lacking = copied.map(ToString::to_string).collect();
        self.flush(now, outputs);
    }

    /// The replica is about to take this input.
    pub fn take(&mut self, now: Time, input: &Input) {
        now.encode(&mut self.taken);
        match input {
            // It may not even be readable, and will be refused whatever it says.
            Input::Propose { token, request } if request.command.check(&self.limits).is_err() => {
                encode_input(&refusable(*token), &mut self.taken);
            }
            input => encode_input(input, &mut self.taken),
        }
        self.count += 1;
    }

    /// The replica was flushed, and put these out.
    pub fn flush(&mut self, now: Time, outputs: &[Output]) {
        let mut step = Vec::with_capacity(self.taken.len() + 24);
        self.count.encode(&mut step);
        step.append(&mut self.taken);
        now.encode(&mut step);
        fold_outputs(outputs).encode(&mut step);
        self.count = 0;
        self.bytes += step.len() + STEP_OVERHEAD;
        self.steps.push_back(step);
        while self.bytes > self.bytes_max
            && let Some(oldest) = self.steps.pop_front()
        {
            self.bytes -= oldest.len() + STEP_OVERHEAD;
            self.dropped += 1;
        }
        // A burst leaves no large buffer behind.
        if self.taken.capacity() > 64 << 10 {
            mem::take(&mut self.taken);
        }
    }

    /// The recording so far, to be read with [`Recording::read`](crate::Recording::read). What was taken since the last
    /// flush is not in it.
    #[must_use]
    pub fn recording(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        VERSION.encode(&mut out);
        self.opening.encode(&mut out);
        self.lacking.encode(&mut out);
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
fn refusable(token: RequestToken) -> Input {
    let put = Put::new(KeyspaceId::new(1), "", "");
    let command = Command::Txn(Txn::new(alloc::vec![Op::Put(put)]));
    Input::Propose {
        token,
        request: CommandRequest { origin: RequestOrigin::default(), time: Time::ZERO, command },
    }
}
