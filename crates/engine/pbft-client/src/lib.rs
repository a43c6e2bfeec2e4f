//! The verifying client of a PBFT store, with roster files, receipts and evidence.
//!
//! [`PbftClient`] implements the `Store` trait. It signs its calls, sends them to all members, and
//! accepts a result that f + 1 of them have signed. It trusts only the founding roster.
//!
//! | topic | modules |
//! |---|---|
//! | batching calls into signed requests | `client`, `session` |
//! | accepting a result or a rejection | `round`, `rejections`, `signature_cache` |
//! | isolating slow or faulty members | `link` |
//! | following roster changes | `members` |
//! | watches without a trusted stream | `watching`, `notifier` |
//! | cluster status without trusting a single member | `status`, `health` |
//! | offline verification | `roster_file`, [`receipt`], [`evidence`] |

mod attested;
mod client;
pub mod evidence;
mod health;
mod link;
mod members;
mod notifier;
mod options;
pub mod receipt;
mod rejections;
mod roster_file;
mod round;
mod session;
mod signature_cache;
mod status;
mod store;
mod text;
mod watching;

pub use attested::Attested;
pub use client::{EndorsementCount, PbftClient};
pub use health::{Endorsement, MemberCondition};
pub use members::FOUNDING_ROSTER_MISMATCH;
pub use options::PbftClientOptions;
pub use roster_file::{RosterFile, RosterFileError, duplicate_address, read_roster, write_roster};
pub use status::{PbftClusterStatus, cluster_status};
pub use store::to_store_error;
