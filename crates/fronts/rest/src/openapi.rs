//! Builds OpenAPI operations from `routes!` tables and handler signatures.

mod operation;
mod schemas;
pub mod shapes;
mod signature;

pub use operation::ApiOperation;
pub use schemas::SchemaRegistry;
pub use signature::{HandlerSignature, OperationPart};
