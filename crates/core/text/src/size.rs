//! Sizes with units, such as `10GiB`.

/// The units, largest first.
const UNITS: [(&str, u64); 5] =
    [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

/// Parses an integer with a unit.
#[must_use]
pub fn parse_size(text: &str) -> Option<u64> {
    let (unit, bytes) = UNITS.iter().find(|(unit, _)| text.ends_with(unit))?;
    let digits = &text[..text.len() - unit.len()];
    let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
    digits.parse::<u64>().ok().filter(|_| is_number)?.checked_mul(*bytes)
}

/// Formats `bytes` for [`parse_size`], in the largest unit that divides it.
pub fn format_size(bytes: u64) -> String {
    let fits = |(_, unit): &&(&str, u64)| bytes > 0 && bytes.is_multiple_of(*unit);
    let (unit, size) = UNITS.iter().find(fits).unwrap_or(&("B", 1));
    format!("{}{unit}", bytes / size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_formats_sizes() {
        for (text, bytes) in [("0B", 0), ("1000B", 1000), ("64MiB", 64 << 20), ("3TiB", 3 << 40)] {
            assert_eq!((parse_size(text), format_size(bytes)), (Some(bytes), text.to_owned()));
        }
        for text in ["", "5", "B", "-1B", "+1B", "1.5GiB", "5 GiB", "10GB", "10gib", "99999999TiB"]
        {
            assert_eq!(parse_size(text), None, "{text:?}");
        }
    }
}
