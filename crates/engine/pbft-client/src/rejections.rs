//! Decides when the members' rejections make a request fail.
//!
//! A faulty member may reject a request and still relay it, and a backup that rejected it from the
//! client accepts it from the primary. So only a permanent reason proves that the request had no
//! effect.
//!
//! | rejection | final if | outcome |
//! |---|---|---|
//! | `InvalidSignature`, `UnknownKey`, `TooLarge` | a quorum returns it | no effect: the other members cannot order the request |
//! | `ClockSkew` | a quorum returns it | unknown for a write: execution tolerates twice the skew |
//! | `Stale` | f + 1 return it and no result arrives | unknown for a write: it may have been executed |
//! | `Busy` | never | |

use std::collections::BTreeMap;

use synod_base::MemberId;
use synod_pbft::PbftRequestError;
use synod_store::Error;

use crate::members::ConnectedRoster;

/// The reason a request got no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RoundError {
    ClockSkew,
    /// The request can never be executed.
    Denied(PbftRequestError),
    /// The request may have been executed already, but can no longer be. The text lists each
    /// member's response.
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

/// Returns an error if a quorum has returned the same final rejection, so that retrying is
/// pointless.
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

/// Returns whether f + 1 members, and thus at least one honest member, rejected the request as
/// stale.
pub(crate) fn is_stale(
    roster: &ConnectedRoster,
    rejections: &BTreeMap<MemberId, PbftRequestError>,
) -> bool {
    count(rejections, PbftRequestError::Stale) >= roster.committee().roster.weak_quorum()
}

fn count(rejections: &BTreeMap<MemberId, PbftRequestError>, kind: PbftRequestError) -> usize {
    rejections.values().filter(|rejection| **rejection == kind).count()
}
