//! How much of the store's past the flight recorder keeps, as users write it.
//!
//! It is read where the daemon starts and not with the other arguments, so that the command which
//! started a detached daemon is told what is wrong.

use synod_operation::{Failure, FailureKind};

/// Less than this holds next to nothing, and is a mistake: bytes meant as mebibytes.
const BYTES_MIN: usize = 64 << 10;
/// All of it lies in memory.
const BYTES_MAX: usize = 1 << 30;

const UNITS: [(&str, usize); 3] = [("KiB", 1 << 10), ("MiB", 1 << 20), ("GiB", 1 << 30)];

/// Reads `512KiB`, `16MiB` or `1GiB`.
pub(crate) fn parse(text: &str) -> Result<usize, Failure> {
    let parsed = UNITS.iter().find_map(|(unit, factor)| {
        let count: usize = text.strip_suffix(unit)?.parse().ok()?;
        count.checked_mul(*factor)
    });
    let problem = match parsed {
        Some(bytes) if (BYTES_MIN..=BYTES_MAX).contains(&bytes) => return Ok(bytes),
        Some(_) => "out of range",
        None => "no size",
    };
    let message = format!(
        "SYNOD_FLIGHT_RECORDER or --flight-recorder: {text:?} is {problem}; write 64KiB to 1GiB, such \
         as 16MiB, or leave it out"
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
            assert!(error.contains("is no size;") && error.contains("16MiB"), "{error}");
        }
        for invalid in ["0KiB", "63KiB", "1025MiB", "2GiB"] {
            let error = parse(invalid).expect_err(invalid).to_string();
            assert!(error.contains("out of range"), "{error}");
        }
    }
}
