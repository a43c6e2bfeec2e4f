//! Runs jobs as Kubernetes workloads, and mirrors their Pods into the store.
//!
//! [`WorkloadLoop`] keeps a copy of the store and of the namespace. After each change, pure
//! functions compute an app's instances (`mirror`) and its requests to Kubernetes (`order`,
//! `part`, `plan`). The loop has no durable state of its own.

mod apply;
mod cache;
mod check;
mod desired;
mod held;
mod meta;
mod metrics;
mod mirror;
mod object;
mod order;
mod part;
mod plan;
mod pod;
mod reconciler;
mod records;
mod runs;
mod singleton;
mod slots;
mod stamp;
#[cfg(test)]
mod tests;
mod writer;

pub use apply::CheckError;
pub use check::check_app;
pub use metrics::LoopMetrics;
pub use reconciler::WorkloadLoop;
