//! The `wait` parameter of blocking queries.

use std::time::Duration;

use crate::problem::{Problem, ProblemKind};

/// Longer waits are cut to this: what sits between may have given up by then.
pub const WAIT_MAX: Duration = Duration::from_secs(600);

pub fn parse_wait(text: &str) -> Result<Duration, Problem> {
    humantime::parse_duration(text).map_err(|error| {
        let detail = format!("wait={text} is no duration such as 30s: {error}");
        Problem::new(ProblemKind::BadQuery, detail)
    })
}
