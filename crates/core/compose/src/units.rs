//! Compose's spellings of durations, sizes, signals and numbers.

use std::time::Duration;

/// Linux's signals, from number 1.
const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT \
                       CHLD CONT STOP TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";

/// Converts a duration such as `1.5s` to a manifest's spelling.
pub fn manifest_duration(text: &str) -> Option<String> {
    parse_duration(text).map(synod_text::format_duration)
}

/// Converts a signal such as `sigint` or `15` to a manifest's spelling.
pub fn manifest_signal(text: &str) -> String {
    let numbered = text
        .parse::<usize>()
        .ok()
        .and_then(|number| SIGNALS.split(' ').nth(number.checked_sub(1)?));
    numbered.unwrap_or(text).to_ascii_uppercase().trim_start_matches("SIG").to_owned()
}

/// Parses a duration, and rounds it up to milliseconds.
pub(crate) fn parse_duration(text: &str) -> Option<Duration> {
    let (mut total, mut rest) = (Duration::ZERO, if text == "0" { "" } else { text });
    while !rest.is_empty() {
        let (number, after) = split_number(rest)?;
        rest = after.trim_start_matches(char::is_alphabetic);
        let seconds = match &after[..after.len() - rest.len()] {
            "ns" => 1e-9,
            "us" | "µs" => 1e-6,
            "ms" => 1e-3,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            "d" => 86400.0,
            _ => return None,
        };
        total = total.checked_add(Duration::try_from_secs_f64(number * seconds).ok()?)?;
    }
    Some(Duration::from_millis(total.as_micros().div_ceil(1000).try_into().ok()?))
}

/// Parses a size such as `1.5g` into bytes. All units are powers of 1024.
pub(crate) fn parse_size(text: &str) -> Option<u64> {
    let (number, unit) = split_number(text)?;
    let unit = unit.trim_start().to_ascii_lowercase();
    let prefix = unit.trim_end_matches('b').trim_end_matches('i');
    let (_, power) =
        ["", "k", "m", "g", "t"].into_iter().zip(0..).find(|(name, _)| *name == prefix)?;
    (number * 1024_f64.powi(power)).floor().to_string().parse().ok()
}

/// Returns the value that Compose passes for an unquoted scalar: `true` for `True`, `1.1` for `1.10`.
pub(crate) fn canonical_scalar(text: &str) -> String {
    if ["True", "TRUE", "False", "FALSE"].contains(&text) {
        return text.to_ascii_lowercase();
    }
    if !text.trim_start_matches(['+', '-', '.']).starts_with(|first: char| first.is_ascii_digit()) {
        return text.to_owned();
    }
    let digits = text.replace('_', "");
    let radixes = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)];
    let integer = radixes.into_iter().find_map(|(prefix, radix)| {
        let digits = digits.strip_prefix(prefix).filter(|digits| !digits.starts_with('-'))?;
        u64::from_str_radix(digits, radix).ok()
    });
    // Compose rounds other numbers and adds an exponent, which no file intends.
    let float = || digits.parse::<f64>().ok().filter(|number| number.abs() < 1e6);
    let number = integer.map(|number| number.to_string()).or_else(|| Some(float()?.to_string()));
    number.unwrap_or_else(|| text.to_owned())
}

fn split_number(text: &str) -> Option<(f64, &str)> {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    Some((text[..text.len() - rest.len()].parse().ok()?, rest))
}
