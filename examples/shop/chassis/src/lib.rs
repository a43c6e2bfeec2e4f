//! Code shared by the shop's Rust services: serving HTTP with a health check and graceful shutdown,
//! JSON logging, and calls to other services.
//!
//! A service reads its port from `PORT`, its peers' URLs from variables such as `STOCK_URL`, and
//! the URL of Synod, which stores its events, from `SYNOD_URL`.

mod client;
mod files;
pub mod log;
mod problem;
mod saga;
mod serve;
mod streams;
mod trace;

pub use client::{CallError, JsonClient};
pub use files::read_file;
pub use problem::ProblemResponse;
pub use saga::SagaId;
pub use serve::{exit, serve};
pub use streams::StreamClient;
