//! The verifying client of a PBFT store, its roster file, receipts and evidence.
//!
//! [`PbftClient`] is a body of the store's port. It signs its calls, sends them to all members, and believes
//! what f + 1 of them have signed. It trusts nothing but the founders' roster.
//!
//! | to learn | read |
//! |---|---|
//! | how calls become one signed request | `quorum`, `session` |
//! | when a result or a refusal is believed | `ballot`, `refusals`, `roots` |
//! | why a slow or lying member holds nothing up | `link` |
//! | how the client follows the roster | `members` |
//! | how watches work without a trusted stream | `watching`, `bells` |
//! | how the members stand, by the word of none alone | `survey`, `standing` |
//! | what can be checked offline | `roster_file`, [`receipt`], [`evidence`] |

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
pub use members::OTHER_FOUNDERS;
pub use options::PbftClientOptions;
pub use roster_file::{RosterFile, RosterFileError, duplicate_address, read_roster, write_roster};
pub use status::{PbftClusterStatus, cluster_status};
pub use store::to_store_error;
