//! The verifying client of a PBFT store, its roster file, receipts and evidence.
//!
//! [`Quorum`] is a body of the store's port. It signs its calls, sends them to all members, and believes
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

mod ballot;
mod bells;
pub mod evidence;
mod link;
mod members;
mod options;
mod quorum;
pub mod receipt;
mod refusals;
mod roots;
mod roster_file;
mod session;
mod standing;
mod store;
mod survey;
mod text;
mod vouched;
mod watching;

pub use members::OTHER_FOUNDERS;
pub use options::Options;
pub use quorum::{Endorsed, Quorum};
pub use roster_file::{RosterFile, RosterFileError, read_roster, shared_address, write_roster};
pub use standing::{Condition, Endorsement};
pub use store::error_of;
pub use survey::{Survey, survey};
pub use vouched::Vouched;
