//! Durations in Go's syntax, such as `1m30s` or `0.5s`.

use std::fmt;
use std::time::Duration;

use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// A duration in a request body: a string, or a number of nanoseconds. An empty string is zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct GoDuration(pub(crate) Duration);

impl<'de> Deserialize<'de> for GoDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let parsed = match Value::deserialize(deserializer)? {
            Value::String(text) if text.is_empty() => Ok(Duration::ZERO),
            Value::String(text) => parse_duration(&text),
            Value::Number(nanos) => parse_duration(&format!("{nanos}ns")),
            _ => Err("expected a duration, such as \"10s\"".into()),
        };
        parsed.map(Self).map_err(D::Error::custom)
    }
}

impl fmt::Display for GoDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let minutes = self.0.as_secs() / 60;
        let rest = self.0 - Duration::from_secs(minutes * 60);
        let seconds = rest.as_nanos() as f64 / 1e9;
        match minutes {
            0 if rest.is_zero() => f.write_str("0s"),
            0 => write!(f, "{rest:?}"),
            1..60 => write!(f, "{minutes}m{seconds}s"),
            _ => write!(f, "{}h{}m{seconds}s", minutes / 60, minutes % 60),
        }
    }
}

/// Parses a duration from zero up to Go's limit of about 292 years.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    parse_nanos(text.strip_prefix('+').unwrap_or(text)).map(Duration::from_nanos).ok_or_else(|| {
        format!("invalid duration {text:?}; expected a number with a unit, such as \"10s\"")
    })
}

fn parse_nanos(mut text: &str) -> Option<u64> {
    if text == "0" {
        return Some(0);
    }
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let mut total = 0_u64;
    loop {
        let (number, rest) = text.split_at(text.find(|c| !is_numeric(c))?);
        let (unit, rest) = rest.split_at(rest.find(is_numeric).unwrap_or(rest.len()));
        let unit = match unit {
            "ns" => 1.0,
            "us" | "\u{b5}s" | "\u{3bc}s" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 60e9,
            "h" => 3600e9,
            _ => return None,
        };
        total = total.checked_add((number.parse::<f64>().ok()? * unit).round() as u64)?;
        if rest.is_empty() {
            return i64::try_from(total).is_ok().then_some(total);
        }
        text = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_prints_like_go() {
        for (text, printed) in [
            ("0", "0s"),
            ("0.001s", "1ms"),
            ("1500us", "1.5ms"),
            ("+.5m", "30s"),
            ("60s", "1m0s"),
            ("1m100ms", "1m0.1s"),
            ("1.5h", "1h30m0s"),
        ] {
            assert_eq!(GoDuration(parse_duration(text).unwrap()).to_string(), printed);
        }
    }

    #[test]
    fn refuses_invalid_durations() {
        for text in ["", "5", "s", "-1s", "1d", "1s5", "1..s", "1 s", "1e3s", "3000000h", "é"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
