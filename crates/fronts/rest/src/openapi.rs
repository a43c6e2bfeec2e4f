//! Builds OpenAPI operations from `routes!` tables and handler signatures.

mod operation;
mod schemas;
pub mod shapes;
mod signature;

pub use operation::Operation;
pub use schemas::Schemas;
pub use signature::{Part, Signature};
