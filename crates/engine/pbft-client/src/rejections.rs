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

use crate::members::ConnectedRoster;

/// Why a request has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RoundError {
    ClockSkew,
    /// It cannot be executed.
    Denied(PbftRequestError),
    /// It will not be executed from now on. The text says what each member has said.
    Stale(String),
    Undecided(String),
}

impl RoundError {
    pub(crate) fn to_store_error(&self, is_write: bool) -> Error {
        match self {
            Self::ClockSkew if is_write => {
                Error::Unknown { reason: PbftRequestError::ClockSkew.to_string() }
            }
            Self::ClockSkew => Error::Denied { reason: PbftRequestError::ClockSkew.to_string() },
            Self::Denied(rejection) => Error::Denied { reason: rejection.to_string() },
            Self::Stale(reason) | Self::Undecided(reason) => {
                Error::Unknown { reason: reason.clone() }
            }
        }
    }
}

pub(crate) fn final_error(
    roster: &ConnectedRoster,
    rejections: &BTreeMap<MemberId, PbftRequestError>,
) -> Option<RoundError> {
    let quorum = roster.committee().roster.quorum();
    let has_quorum = |rejection: &PbftRequestError| count(rejections, *rejection) >= quorum;
    let permanent = [
        PbftRequestError::InvalidSignature,
        PbftRequestError::UnknownKey,
        PbftRequestError::TooLarge,
    ];
    let denied = permanent.into_iter().find(has_quorum).map(RoundError::Denied);
    denied.or_else(|| has_quorum(&PbftRequestError::ClockSkew).then_some(RoundError::ClockSkew))
}

pub(crate) fn is_stale(
    roster: &ConnectedRoster,
    rejections: &BTreeMap<MemberId, PbftRequestError>,
) -> bool {
    count(rejections, PbftRequestError::Stale) >= roster.committee().roster.weak_quorum()
}

fn count(rejections: &BTreeMap<MemberId, PbftRequestError>, kind: PbftRequestError) -> usize {
    rejections.values().filter(|rejection| **rejection == kind).count()
}
