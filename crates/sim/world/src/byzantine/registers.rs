//! The replicated state machine: a few registers and the last reply to each client.

use std::collections::BTreeMap;

use synod_base::{Bytes, decode_all, encode_to_vec};
use synod_pbft::{
    BatchExecution, Hash, Hasher, Ledger, PbftOperation, PbftSnapshot, PublicKey, RequestVerdict,
    Sequence, SignedRequest,
};

const REGISTER_COUNT: usize = 4;

/// A register and an optional value to write. The result is the previous value.
pub(super) type RegisterCommand = (u32, Option<u64>);

/// A request's digest, sequence number and result.
type CachedReply = (Hash, (Sequence, Bytes));

type SnapshotContents = (Ledger, (Vec<(PublicKey, CachedReply)>, Vec<u64>));

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Registers {
    last_replies: BTreeMap<PublicKey, CachedReply>,
    values: [u64; REGISTER_COUNT],
    /// Counts executed bytes, so that all members take snapshots at the same checkpoints.
    bytes_since_snapshot: u64,
}

/// A snapshot and its file.
#[derive(Clone, Debug)]
pub(super) struct SnapshotImage {
    pub(super) snapshot: PbftSnapshot,
    pub(super) file: Bytes,
}

pub(super) fn operation(command: RegisterCommand) -> PbftOperation {
    PbftOperation::Commands(vec![encode_to_vec(&command).into()])
}

impl Registers {
    /// Executes a batch. Returns each request's digest and result.
    pub(super) fn execute(&mut self, execution: &BatchExecution) -> Vec<(Hash, Bytes)> {
        // Count a fixed overhead per batch, so that empty batches also lead to a snapshot.
        self.bytes_since_snapshot += 32;
        let mut results = Vec::new();
        for (request, verdict) in &execution.requests {
            let result = self.apply(request, *verdict);
            let reply = (request.digest(), (execution.sequence, result.clone()));
            self.last_replies.insert(request.client(), reply);
            self.bytes_since_snapshot += request.size() as u64;
            results.push((request.digest(), result));
        }
        results
    }

    fn apply(&mut self, request: &SignedRequest, verdict: RequestVerdict) -> Bytes {
        let (PbftOperation::Commands(commands), RequestVerdict::Admitted(_)) =
            (request.operation(), verdict)
        else {
            return Bytes::default();
        };
        let mut result = Vec::new();
        for (key, value) in
            commands.iter().filter_map(|bytes| decode_all::<RegisterCommand>(bytes).ok())
        {
            let register = &mut self.values[key as usize % REGISTER_COUNT];
            result.extend(register.to_le_bytes());
            *register = value.unwrap_or(*register);
        }
        result.into()
    }

    /// Returns the request's sequence number and result, if it is its client's latest.
    pub(super) fn cached_reply(&self, request: &SignedRequest) -> Option<&(Sequence, Bytes)> {
        let (digest, reply) = self.last_replies.get(&request.client())?;
        (*digest == request.digest()).then_some(reply)
    }

    /// Takes a snapshot at a checkpoint if one is due or the epoch ends. The file starts with
    /// `padding` bytes, because members may frame the same state differently.
    pub(super) fn take_snapshot(
        &mut self,
        ledger: &Ledger,
        after_bytes: u64,
        padding: u8,
    ) -> Option<SnapshotImage> {
        if self.bytes_since_snapshot < after_bytes && !ledger.ends_epoch() {
            return None;
        }
        self.bytes_since_snapshot = 0;
        let last_replies = self.last_replies.clone().into_iter().collect();
        let state: SnapshotContents = (ledger.clone(), (last_replies, self.values.to_vec()));
        let mut file = vec![padding; 1 + usize::from(padding)];
        file.extend(encode_to_vec(&state));
        SnapshotImage::new(ledger.sequence(), file)
    }
}

impl SnapshotImage {
    /// Returns `None` if the file is shorter than its padding.
    pub(super) fn new(sequence: Sequence, file: Vec<u8>) -> Option<Self> {
        let state = unpadded(&file)?;
        let mut hasher = Hasher::new("registers");
        hasher.update(state);
        let (digest, size, len) = (hasher.finish(), state.len() as u64, file.len() as u64);
        let snapshot = PbftSnapshot { sequence, digest, size, len, file: Bytes::default() };
        Some(Self { snapshot, file: file.into() })
    }

    pub(super) fn read(&self) -> Option<(Ledger, Registers)> {
        let (ledger, (last_replies, values)) =
            decode_all::<SnapshotContents>(unpadded(&self.file)?).ok()?;
        let (last_replies, values) = (last_replies.into_iter().collect(), values.try_into().ok()?);
        Some((ledger, Registers { last_replies, values, bytes_since_snapshot: 0 }))
    }
}

fn unpadded(file: &[u8]) -> Option<&[u8]> {
    file.get(1 + usize::from(*file.first()?)..)
}
