//! Named tasks, cancellation and ordered shutdown.
//!
//! All of Synod's tasks are spawned through [`Tasks`], so that each has a name, a cancellation
//! policy and a failure policy, and is awaited at shutdown. [`Tasks`] is a tree: cancelling a node
//! cancels its descendants, but not its parent or siblings.
//!
//! The crate catches panics, which would go unnoticed in a detached task. It also detects a
//! [long-running](TaskKind::long_running) task that exits early. Losing a watch, accept or renewal
//! loop would leave a process that looks healthy but does nothing.

mod cancellation;
mod kind;
mod runtime;
mod tasks;

pub use kind::{OnCancel, OnFailure, TaskKind, TaskLifetime, TaskOutput};
pub use runtime::block_on;
pub use tasks::{AbortedTasks, TaskFailure, Tasks};

/// A boxed future. Its code is compiled in the crate that boxes it, whereas the body of an
/// `async fn` is compiled in every crate that awaits it.
pub type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;
