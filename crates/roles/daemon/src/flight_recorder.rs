//! Parses the flight recorder's size.
//!
//! This happens at daemon startup, not during argument parsing, so that errors reach the command
//! that spawned a detached daemon.

use synod_operation::{Failure, FailureKind};

/// A smaller size holds almost nothing, and probably has the wrong unit.
const BYTES_MIN: usize = 64 << 10;
/// The whole recording is kept in memory.
const BYTES_MAX: usize = 1 << 30;

const UNITS: [(&str, usize); 3] = [("KiB", 1 << 10), ("MiB", 1 << 20), ("GiB", 1 << 30)];

/// Parses a size such as `512KiB`, `16MiB` or `1GiB`.
pub(crate) fn parse(text: &str) -> Result<usize, Failure> {
    let parsed = UNITS.iter().find_map(|(unit, factor)| {
        let count: usize = text.strip_suffix(unit)?.parse().ok()?;
        count.checked_mul(*factor)
    });
    let problem = match parsed {
        Some(bytes) if (BYTES_MIN..=BYTES_MAX).contains(&bytes) => return Ok(bytes),
        Some(_) => "out of range",
        None => "not a valid size",
    };
    let message = format!(
        "SYNOD_FLIGHT_RECORDER or --flight-recorder: {text:?} is {problem}; use 64KiB to 1GiB, \
         such as 16MiB, or leave it out"
    );
    Err(Failure::new(FailureKind::Usage, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requires_unit_and_valid_range() {
        for (text, bytes) in [("64KiB", 64 << 10), ("16MiB", 16 << 20), ("1GiB", 1 << 30)] {
            assert_eq!(parse(text).expect(text), bytes);
        }
        for invalid in
            ["", "16", "16MB", "MiB", "-1MiB", "1.5MiB", "99999999999999999999MiB", "yes"]
        {
            let error = parse(invalid).expect_err(invalid).to_string();
            assert!(error.contains("is not a valid size;") && error.contains("16MiB"), "{error}");
        }
        for invalid in ["0KiB", "63KiB", "1025MiB", "2GiB"] {
            let error = parse(invalid).expect_err(invalid).to_string();
            assert!(error.contains("out of range"), "{error}");
        }
    }
}
