//! What every Rust service of the shop does the same way: listen where it is told to, say that it
//! is well, log lines of JSON, end politely, and talk to its peers.
//!
//! A service finds its port in `PORT`, its peers in `STOCK_URL` and the like, and Synod, which keeps its events, in
//! `SYNOD_URL`; whoever starts it decides what they are.

mod client;
pub mod log;
mod problem;
mod saga;
mod serve;
mod streams;
mod trace;

pub use client::{CallError, JsonClient};
pub use problem::ProblemResponse;
pub use saga::SagaId;
pub use serve::{exit, serve};
pub use streams::StreamClient;
