//! A result together with the members that signed it.

use synod_pbft::Sequence;

use crate::round::DecidedRequest;

/// A value that at least f + 1 members have signed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attested<T> {
    pub value: T,
    /// The batch in which the request was ordered.
    pub sequence: Sequence,
    /// The names of the members that have signed it, sorted.
    pub signers: Vec<String>,
    /// The members known so far to have signed a different result, which makes them faulty.
    pub dissenters: Vec<String>,
}

impl<T> Attested<T> {
    pub(crate) fn new(decided: &DecidedRequest, value: T) -> Self {
        let (roster, agreed) = (decided.roster(), &decided.agreed);
        Self {
            value,
            sequence: agreed.sequence,
            signers: roster.names(&agreed.signers),
            dissenters: roster.names(&agreed.dissenters),
        }
    }

    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> Attested<U> {
        let Self { value, sequence, signers, dissenters } = self;
        Attested { value: change(value), sequence, signers, dissenters }
    }
}
