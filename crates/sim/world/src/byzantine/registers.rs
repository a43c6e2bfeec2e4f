//! The state machine: a few registers, and the last answer to each client.

use std::collections::BTreeMap;

use synod_base::{Bytes, decode_all, encode_to_vec};
use synod_pbft::{
    BatchExecution, Hash, Hasher, Ledger, PbftOperation, PbftSnapshot, PublicKey, RequestVerdict,
    Sequence, SignedRequest,
};

const COUNT: usize = 4;

/// A register, and what is written to it, if anything. The result is what it held before.
pub(super) type Command = (u32, Option<u64>);

/// The digest of a request, where it was executed, and its result.
type Answer = (Hash, (Sequence, Bytes));

/// What a snapshot holds.
type State = (Ledger, (Vec<(PublicKey, Answer)>, Vec<u64>));

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Registers {
    answers: BTreeMap<PublicKey, Answer>,
    values: [u64; COUNT],
    /// The bytes executed since the last snapshot. So all members cut theirs at the same checkpoints.
    uncut: u64,
}

/// A snapshot and its file.
#[derive(Clone, Debug)]
pub(super) struct Image {
    pub(super) snapshot: PbftSnapshot,
    pub(super) file: Bytes,
}

pub(super) fn operation(command: Command) -> PbftOperation {
    PbftOperation::Commands(vec![encode_to_vec(&command).into()])
}

impl Registers {
    /// The digests of the requests, each with its result.
    pub(super) fn execute(&mut self, execution: &BatchExecution) -> Vec<(Hash, Bytes)> {
        // Empty batches take room too.
        self.uncut += 32;
        let mut results = Vec::new();
        for (request, verdict) in &execution.requests {
            let result = self.apply(request, *verdict);
            let answer = (request.digest(), (execution.sequence, result.clone()));
            self.answers.insert(request.client(), answer);
            self.uncut += request.size() as u64;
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
        for (key, value) in commands.iter().filter_map(|bytes| decode_all::<Command>(bytes).ok()) {
            let register = &mut self.values[key as usize % COUNT];
            result.extend(register.to_le_bytes());
            *register = value.unwrap_or(*register);
        }
        result.into()
    }

    /// Where this request was executed and with what result, if it is its client's last.
    pub(super) fn answer(&self, request: &SignedRequest) -> Option<&(Sequence, Bytes)> {
        let (digest, answer) = self.answers.get(&request.client())?;
        (*digest == request.digest()).then_some(answer)
    }

    /// Cuts a snapshot at a checkpoint, if one is due or the epoch ends. The file begins with `padding` bytes, since
    /// members may frame the same state differently.
    pub(super) fn cut(&mut self, ledger: &Ledger, after_bytes: u64, padding: u8) -> Option<Image> {
        if self.uncut < after_bytes && !ledger.ends_epoch() {
            return None;
        }
        self.uncut = 0;
        let answers = self.answers.clone().into_iter().collect();
        let state: State = (ledger.clone(), (answers, self.values.to_vec()));
        let mut file = vec![padding; 1 + usize::from(padding)];
        file.extend(encode_to_vec(&state));
        Image::new(ledger.sequence(), file)
    }
}

impl Image {
    /// `None` if the file is shorter than its padding.
    pub(super) fn new(sequence: Sequence, file: Vec<u8>) -> Option<Self> {
        let state = unpadded(&file)?;
        let mut hasher = Hasher::new("registers");
        hasher.update(state);
        let (digest, size, len) = (hasher.finish(), state.len() as u64, file.len() as u64);
        let snapshot = PbftSnapshot { sequence, digest, size, len, file: Bytes::default() };
        Some(Self { snapshot, file: file.into() })
    }

    pub(super) fn read(&self) -> Option<(Ledger, Registers)> {
        let (ledger, (answers, values)) = decode_all::<State>(unpadded(&self.file)?).ok()?;
        let (answers, values) = (answers.into_iter().collect(), values.try_into().ok()?);
        Some((ledger, Registers { answers, values, uncut: 0 }))
    }
}

fn unpadded(file: &[u8]) -> Option<&[u8]> {
    file.get(1 + usize::from(*file.first()?)..)
}
