//! A result, and who stands for it.

use synod_pbft::Sequence;

use crate::ballot::Decided;

/// What at least f + 1 members have signed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vouched<T> {
    pub value: T,
    /// The batch in which the request was ordered.
    pub sequence: Sequence,
    /// The names of the members that have signed it, sorted.
    pub vouchers: Vec<String>,
    /// Those that have signed something else so far, and so have lied.
    pub dissenters: Vec<String>,
}

impl<T> Vouched<T> {
    pub(crate) fn of(decided: &Decided, value: T) -> Self {
        let (circle, agreed) = (decided.circle(), &decided.agreed);
        Self {
            value,
            sequence: agreed.sequence,
            vouchers: circle.names(&agreed.signers),
            dissenters: circle.names(&agreed.dissenters),
        }
    }

    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> Vouched<U> {
        let Self { value, sequence, vouchers, dissenters } = self;
        Vouched { value: change(value), sequence, vouchers, dissenters }
    }
}
