//! Creates the async runtimes.

use anyhow::{Context, Result};
use tokio::runtime::Runtime;

pub fn runtime(threads: usize, name: &str) -> Result<Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name(name)
        .enable_all()
        .build()
        .context("failed to start the async runtime")
}
