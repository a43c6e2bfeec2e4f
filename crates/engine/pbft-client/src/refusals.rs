//! When refusals end a request.
//!
//! A liar may refuse and still pass the request on, and a backup that refused it from the client takes
//! it from the primary. So only a lasting reason proves that nothing was done.
//!
//! | refusal | ends the request when | and then |
//! |---|---|---|
//! | `Forged`, `Stranger`, `TooLarge` | a quorum gives them | nothing was done: those left cannot order it |
//! | `Clock` | a quorum gives it | a write is unknown: execution allows twice the distance |
//! | `Stale` | f + 1 give it, and replies stay out | a write is unknown: it may have been executed |
//! | `Busy` | never | |

use std::collections::BTreeMap;

use synod_base::MemberId;
use synod_pbft::PbftRequestError;
use synod_store::Error;

use crate::members::Circle;

/// Why a request has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Defeat {
    Clock,
    /// It cannot be executed.
    Denied(PbftRequestError),
    /// It will not be executed from now on. The text says what each member has said.
    Stale(String),
    Undecided(String),
}

impl Defeat {
    pub(crate) fn error(&self, is_write: bool) -> Error {
        match self {
            Self::Clock if is_write => {
                Error::Unknown { reason: PbftRequestError::ClockSkew.to_string() }
            }
            Self::Clock => Error::Denied { reason: PbftRequestError::ClockSkew.to_string() },
            Self::Denied(refusal) => Error::Denied { reason: refusal.to_string() },
            Self::Stale(why) | Self::Undecided(why) => Error::Unknown { reason: why.clone() },
        }
    }
}

pub(crate) fn defeat(
    circle: &Circle,
    refusals: &BTreeMap<MemberId, PbftRequestError>,
) -> Option<Defeat> {
    let quorum = circle.committee().roster.quorum();
    let is_common = |refusal: &PbftRequestError| count(refusals, *refusal) >= quorum;
    let lasting = [
        PbftRequestError::InvalidSignature,
        PbftRequestError::UnknownKey,
        PbftRequestError::TooLarge,
    ];
    let denied = lasting.into_iter().find(is_common).map(Defeat::Denied);
    denied.or_else(|| is_common(&PbftRequestError::ClockSkew).then_some(Defeat::Clock))
}

pub(crate) fn is_stale(circle: &Circle, refusals: &BTreeMap<MemberId, PbftRequestError>) -> bool {
    count(refusals, PbftRequestError::Stale) >= circle.committee().roster.weak_quorum()
}

fn count(refusals: &BTreeMap<MemberId, PbftRequestError>, kind: PbftRequestError) -> usize {
    refusals.values().filter(|refusal| **refusal == kind).count()
}
