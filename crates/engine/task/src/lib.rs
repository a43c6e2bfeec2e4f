//! Named tasks, cancellation and ordered shutdown.
//!
//! All tasks of the product start through [`Tasks`], so that each has a name, a stated reaction to
//! cancellation and a stated consequence of failure, and so that nobody leaves without being
//! waited for. [`Tasks`] is a tree: cancelling a node reaches every task below it and nothing
//! beside it.
//!
//! Futures come from whoever spawns; this crate decides nothing about what they do. It catches
//! panics, because a panic that nobody awaits would otherwise vanish without a trace. And it notices
//! a [lasting](TaskKind::lasting) task that is over too early: one that followed, accepted or renewed
//! something and is gone leaves a process that looks well and does nothing.

mod kind;
mod runtime;
mod tasks;

pub use kind::{OnCancel, OnFailure, TaskKind, TaskLifetime, TaskOutput};
pub use runtime::block_on;
pub use tasks::{AbortedTasks, TaskFailure, Tasks};

/// A boxed future. Its code is compiled in the crate that boxes it, whereas the body of an
/// `async fn` is compiled in every crate that awaits it.
pub type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;
