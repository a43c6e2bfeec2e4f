//! Parses and formats the headers that carry the remaining time of a call.

use std::time::Duration;

/// `grpc-timeout` allows at most eight digits (gRPC over HTTP/2, "Requests").
const DIGITS_MAX: usize = 8;

/// Parses a `grpc-timeout` header.
#[must_use]
pub fn parse_grpc_timeout(value: &[u8]) -> Option<Duration> {
    let (unit, digits) = value.split_last()?;
    let count = parse_digits(digits).filter(|_| digits.len() <= DIGITS_MAX)?;
    Some(match unit {
        b'H' => Duration::from_secs(count * 3600),
        b'M' => Duration::from_secs(count * 60),
        b'S' => Duration::from_secs(count),
        b'm' => Duration::from_millis(count),
        b'u' => Duration::from_micros(count),
        b'n' => Duration::from_nanos(count),
        _ => return None,
    })
}

/// Formats a `grpc-timeout` header, whose value must be positive.
#[must_use]
pub fn format_grpc_timeout(timeout: Duration) -> String {
    let max = 10_u64.pow(DIGITS_MAX as u32) - 1;
    match timeout.as_millis() {
        millis if millis <= max.into() => format!("{}m", millis.max(1)),
        _ => format!("{}S", timeout.as_secs().min(max)),
    }
}

/// Parses a `Synod-Timeout-Ms` header.
#[must_use]
pub fn parse_timeout_ms(value: &[u8]) -> Option<Duration> {
    parse_digits(value).map(Duration::from_millis)
}

fn parse_digits(digits: &[u8]) -> Option<u64> {
    std::str::from_utf8(digits).ok().filter(|text| !text.starts_with('+'))?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_grpc_timeouts() {
        let convert = |text: &str| parse_grpc_timeout(text.as_bytes()).map(format_grpc_timeout);
        for (text, expected) in [
            ("1H", "3600000m"),
            ("2M", "120000m"),
            ("100000S", "100000S"),
            ("99999999m", "99999999m"),
            ("2500u", "2m"),
            ("1n", "1m"),
            ("99999999H", "99999999S"),
        ] {
            assert_eq!(convert(text).as_deref(), Some(expected));
        }
        for text in ["", "S", "1", "1s", "+1S", "-1S", "1.5S", "123456789m"] {
            assert_eq!(convert(text), None, "{text}");
        }
    }
}
