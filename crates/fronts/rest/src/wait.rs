//! The `wait` parameter of blocking queries.

use std::time::Duration;

use crate::problem::{Problem, ProblemKind};

/// Longer waits are clamped to this, because proxies may time out.
pub const WAIT_MAX: Duration = Duration::from_secs(600);

pub fn parse_wait(text: &str) -> Result<Duration, Problem> {
    humantime::parse_duration(text).map_err(|error| {
        let detail = format!("invalid wait={text}, expected a duration such as 30s: {error}");
        Problem::new(ProblemKind::BadQuery, detail)
    })
}
