//! Lists and changes a cluster's nodes, and the bindings of data slots to them.

mod change;
mod data;
mod error;
mod fleet;
mod state;
mod summary;

pub use change::NodeChange;
pub use data::DataGroup;
pub use error::FleetError;
pub use fleet::Fleet;
pub use summary::{BoundSlot, NodeInstance, NodeSummary};
