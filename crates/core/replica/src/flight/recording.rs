//! Decodes and replays flight recordings.

use alloc::string::String;
use alloc::vec::Vec;

use synod_base::{Decode, DecodeError, Encode, Reader, Time, checksum};
use synod_wal::FileName;

use crate::flight::codec::{
    checksum_outputs, decode_bootstrap, decode_input, decode_options, encode_bootstrap,
    encode_options,
};
use crate::flight::image::RecordedImage;
use crate::{
    BootstrapConfig, MachineOpenError, Replica, ReplicaInput, ReplicaOptions, ReplicaOutput,
};

pub(crate) const MAGIC: [u8; 8] = *b"SYNODFLT";

/// The current format version. Version 1 has no list of unsynced files.
pub(crate) const VERSION: u32 = 2;

/// The arguments of [`Replica::open`].
#[derive(Clone, Debug)]
pub(crate) struct OpenArguments {
    pub(crate) now: Time,
    pub(crate) options: ReplicaOptions,
    pub(crate) bootstrap: BootstrapConfig,
    pub(crate) seed: u64,
    /// The disk content, or `None` if it could not be captured within the limit.
    pub(crate) image: Option<RecordedImage>,
}

/// The inputs that a replica handled between two flushes.
#[derive(Clone, Debug, PartialEq)]
pub struct RecordedStep {
    /// The inputs and their times. The first step opens the replica and has none.
    pub inputs: Vec<(Time, ReplicaInput)>,
    pub flushed_at: Time,
    output_checksum: u64,
}

/// A decoded flight recording.
#[derive(Clone, Debug)]
pub struct FlightRecording {
    open_args: OpenArguments,
    dropped_steps: u64,
    steps: Vec<RecordedStep>,
}

/// A replay produced different outputs than the original run. Either the release differs, or the
/// replica is not deterministic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplayDivergence {
    /// The first step whose outputs differ.
    pub step: usize,
}

impl FlightRecording {
    /// Decodes the output of [`FlightRecorder::recording`](crate::FlightRecorder::recording).
    ///
    /// # Errors
    /// Fails if the bytes are not a recording or are corrupt.
    pub fn read(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut input = Reader::new(bytes);
        if !Self::has_magic(bytes) {
            return Err(input.error("the magic of a flight recording"));
        }
        let body_len = bytes.len().checked_sub(8).ok_or(input.error("a checksum"))?;
        let sum = u64::decode(&mut Reader::new(&bytes[body_len..]))?;
        if sum != checksum(0, &bytes[..body_len]) {
            return Err(input.error("bytes that match their checksum"));
        }
        input = Reader::new(&bytes[..body_len]);
        input.take(MAGIC.len())?;
        let start = input.clone();
        let version = u32::decode(&mut input)?;
        if !(1..=VERSION).contains(&version) {
            return Err(start.error("recording format version 1 or 2"));
        }
        let mut open_args = Reader::new(input.byte_string()?);
        let mut open_args = OpenArguments::decode(&mut open_args)?;
        let unsynced = if version > 1 { decode_file_names(&mut input)? } else { Vec::new() };
        open_args.image.iter_mut().for_each(|image| image.set_unsynced(unsynced.clone()));
        let dropped = u64::decode(&mut input)?;
        let count = u32::decode(&mut input)?;
        let mut steps = Vec::new();
        for _ in 0..count {
            steps.push(RecordedStep::decode(&mut input)?);
        }
        input.finish()?;
        Ok(Self { open_args, dropped_steps: dropped, steps })
    }

    /// Returns whether `bytes` starts with the magic number of a recording.
    #[must_use]
    pub fn has_magic(bytes: &[u8]) -> bool {
        bytes.starts_with(&MAGIC)
    }

    /// Returns whether the recording has every step since startup and the initial disk content.
    #[must_use]
    pub fn is_replayable(&self) -> bool {
        self.dropped_steps == 0 && self.open_args.image.is_some()
    }

    /// Returns the number of steps evicted before the first recorded one.
    #[must_use]
    pub fn dropped_steps(&self) -> u64 {
        self.dropped_steps
    }

    /// Returns the steps, oldest first.
    #[must_use]
    pub fn steps(&self) -> &[RecordedStep] {
        &self.steps
    }

    /// Returns the bootstrap configuration and options that the replica was opened with.
    #[must_use]
    pub fn opened_with(&self) -> (&BootstrapConfig, &ReplicaOptions) {
        (&self.open_args.bootstrap, &self.open_args.options)
    }

    /// Reopens the replica and replays every input. Calls `observe` after each step with the step's
    /// outputs.
    ///
    /// # Errors
    /// Fails if [`Replica::open`] fails.
    ///
    /// # Panics
    /// Panics if the recording is not [replayable](Self::is_replayable), or if the replica panics.
    pub fn replay(
        &self,
        mut observe: impl FnMut(&Replica, &RecordedStep, &[ReplicaOutput]),
    ) -> Result<Result<Replica, ReplayDivergence>, MachineOpenError> {
        assert!(self.is_replayable(), "the recording is incomplete");
        let OpenArguments { now, options, bootstrap, seed, image } = &self.open_args;
        let image = image.as_ref().expect("a replayable recording has an image");
        let (mut replica, mut outputs) =
            Replica::open(*now, *options, bootstrap.clone(), *seed, image)?;
        for (number, step) in self.steps.iter().enumerate() {
            if number > 0 {
                for (now, input) in &step.inputs {
                    replica.handle(*now, input.clone());
                }
                outputs = replica.flush(step.flushed_at);
            }
            observe(&replica, step, &outputs);
            if checksum_outputs(&outputs) != step.output_checksum {
                return Ok(Err(ReplayDivergence { step: number }));
            }
        }
        Ok(Ok(replica))
    }
}

fn decode_file_names(input: &mut Reader<'_>) -> Result<Vec<FileName>, DecodeError> {
    let start = input.clone();
    let names = Vec::<String>::decode(input)?.into_iter();
    let parsed = names.map(|name| FileName::parse(&name).ok_or(start.error("a file's name")));
    parsed.collect()
}

impl Encode for OpenArguments {
    fn encode(&self, out: &mut Vec<u8>) {
        self.now.encode(out);
        encode_options(&self.options, out);
        encode_bootstrap(&self.bootstrap, out);
        self.seed.encode(out);
        self.image.encode(out);
    }
}

impl Decode for OpenArguments {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            now: Time::decode(input)?,
            options: decode_options(input)?,
            bootstrap: decode_bootstrap(input)?,
            seed: u64::decode(input)?,
            image: Option::decode(input)?,
        })
    }
}

impl Decode for RecordedStep {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let count = u32::decode(input)?;
        let mut inputs = Vec::new();
        for _ in 0..count {
            inputs.push((Time::decode(input)?, decode_input(input)?));
        }
        Ok(Self { inputs, flushed_at: Time::decode(input)?, output_checksum: u64::decode(input)? })
    }
}
