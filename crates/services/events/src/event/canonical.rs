//! JSON compared by value: the definition of "the same request" for every idempotency check.
//!
//! Whitespace, the order of an object's members, string escapes and the notation of a number do not count. Numbers are
//! exact decimals of any length, which rules out `serde_json::Value`. If a name occurs twice, the last member counts.

use std::io::Write;
use std::ops::Range;

use serde_json::value::RawValue;
use synod_base::checksum;

/// Bounds the stack, and how often a byte is moved when members are sorted.
const DEPTH_MAX: usize = 128;

/// Returns whether two JSON texts have the same value.
///
/// Input that is not JSON, or is nested more than 128 levels deep, is compared byte for byte.
#[must_use]
pub fn same_json(left: &[u8], right: &[u8]) -> bool {
    left == right || canonical(left).is_some_and(|left| Some(left) == canonical(right))
}

/// Returns a checksum that is equal for inputs that [`same_json`] accepts. It is stored, so it must never change.
#[must_use]
pub fn json_digest(seed: u64, json: &[u8]) -> u64 {
    checksum(seed, canonical(json).as_deref().unwrap_or(json))
}

/// Rewrites JSON so that equal values have equal bytes.
fn canonical(json: &[u8]) -> Option<Vec<u8>> {
    let valid: &RawValue = serde_json::from_slice(json).ok()?;
    let mut rewriter = Canonicalizer { rest: valid.get(), out: Vec::with_capacity(json.len()) };
    rewriter.write_value(0)?;
    Some(rewriter.out)
}

struct Canonicalizer<'a> {
    /// The unread end of a text that is known to be valid JSON.
    rest: &'a str,
    out: Vec<u8>,
}

impl<'a> Canonicalizer<'a> {
    /// Skips whitespace and separators, and returns the first byte of the next token.
    fn peek(&mut self) -> Option<u8> {
        let is_token = |byte: u8| !byte.is_ascii_whitespace() && byte != b',' && byte != b':';
        self.take(self.rest.bytes().position(is_token)?);
        self.rest.bytes().next()
    }

    fn take(&mut self, len: usize) -> &'a str {
        let (token, rest) = self.rest.split_at(len);
        self.rest = rest;
        token
    }

    fn copy_token(&mut self, len: usize) {
        let token = self.take(len);
        self.out.extend_from_slice(token.as_bytes());
    }

    fn write_value(&mut self, depth: usize) -> Option<()> {
        match self.peek()? {
            b'[' | b'{' if depth == DEPTH_MAX => return None,
            b'[' => self.write_array(depth + 1)?,
            b'{' => self.write_object(depth + 1)?,
            b'"' => self.write_string(),
            b'f' => self.copy_token("false".len()),
            b'n' => self.copy_token("null".len()),
            b't' => self.copy_token("true".len()),
            _ => self.write_number(),
        }
        Some(())
    }

    fn write_array(&mut self, depth: usize) -> Option<()> {
        self.copy_token(1);
        while self.peek()? != b']' {
            self.write_value(depth)?;
            self.out.push(b',');
        }
        self.close();
        Some(())
    }

    fn write_object(&mut self, depth: usize) -> Option<()> {
        self.copy_token(1);
        let start = self.out.len();
        // The range of each member's name, and the end of the member.
        let mut members: Vec<(Range<usize>, usize)> = Vec::new();
        while self.peek()? != b'}' {
            let name_start = self.out.len();
            self.write_string();
            let name = name_start..self.out.len();
            self.out.push(b':');
            self.write_value(depth)?;
            self.out.push(b',');
            members.push((name, self.out.len()));
        }
        let name = |(name, _): &(Range<usize>, usize)| &self.out[name.clone()];
        if !members.is_sorted_by(|left, right| name(left) < name(right)) {
            members.reverse();
            members.sort_by_key(name);
            members.dedup_by_key(|member| name(member));
            let unsorted = start..self.out.len();
            for (name, end) in members {
                self.out.extend_from_within(name.start..end);
            }
            self.out.drain(unsorted);
        }
        self.close();
        Some(())
    }

    /// Replaces the trailing comma with the closing bracket.
    fn close(&mut self) {
        self.out.pop_if(|last| *last == b',');
        self.copy_token(1);
    }

    fn write_string(&mut self) {
        let (bytes, mut end, mut has_escape) = (self.rest.as_bytes(), 1, false);
        while bytes[end] != b'"' {
            let is_escape = bytes[end] == b'\\';
            has_escape |= is_escape;
            end += if is_escape { 2 } else { 1 };
        }
        let token = self.take(end + 1);
        match has_escape.then(|| serde_json::from_str::<String>(token)) {
            Some(Ok(text)) => {
                serde_json::to_writer(&mut self.out, &text).expect("writing to a Vec succeeds");
            }
            // A string with an unpaired surrogate cannot be decoded.
            Some(Err(_)) | None => self.out.extend_from_slice(token.as_bytes()),
        }
    }

    /// Writes the significant digits and a power of ten: `-1.50` becomes `-15e-1`.
    fn write_number(&mut self) {
        let is_part = |byte: &u8| matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'E' | b'e');
        let token = self.take(self.rest.bytes().take_while(is_part).count());
        let (mantissa, exponent) = token.split_once(['e', 'E']).unwrap_or((token, "0"));
        let Ok(exponent) = exponent.parse::<i64>() else {
            return self.out.extend_from_slice(token.as_bytes());
        };
        let is_significant = |digit: char| matches!(digit, '1'..='9');
        let Some((first, last)) = mantissa.find(is_significant).zip(mantissa.rfind(is_significant))
        else {
            return self.out.push(b'0');
        };
        self.out.extend(mantissa.starts_with('-').then_some(b'-'));
        self.out.extend(mantissa[first..=last].bytes().filter(u8::is_ascii_digit));
        let point = mantissa.find('.').unwrap_or(mantissa.len());
        let shift = point as i128 - last as i128 - i128::from(last < point);
        let exponent = i128::from(exponent) + shift;
        if exponent != 0 {
            write!(self.out, "e{exponent}").expect("writing to a Vec succeeds");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compares_json_by_value() {
        let groups: &[&[&str]] = &[
            &["0", "-0", "0.00", "0e7"],
            &["1", " 1\n", "1.0", "10e-1", "0.01E+2"],
            &["-1"],
            &["100", "1e2", "100.00"],
            &["10.5", "1050e-2"],
            &["100000000000000000000", "1e20"],
            &["100000000000000000001"],
            &["0.1"],
            &["0.10000000000000000000001"],
            &["1e999", "10e998"],
            &["1e99999999999999999999"],
            &[r#""1""#, r#""\u0031""#],
            &["\"\u{1f600}/\\\\\"", r#""\ud83d\ude00\/\u005c""#],
            &[r#"["\ud83d"]"#, r#"[ "\ud83d" ]"#],
            &["[1,2]", "[ 1 , 2 ]"],
            &["[2,1]"],
            &["[12]"],
            &["[]", "[ ]"],
            &["{}"],
            &[r#"{"a":null}"#, r#"{"a":1,"a":null}"#],
            &[r#"{"a":[{"x":true,"y":","}],"b":2}"#, r#"{"b":2,"\u0061":[{"y":",","x":true}]}"#],
            &["[1 2]"],
            &[""],
        ];
        let texts = groups.iter().flat_map(|group| group.iter().map(move |text| (group, text)));
        for (left_group, left) in texts.clone() {
            for (right_group, right) in texts.clone() {
                let (a, b, expected) =
                    (left.as_bytes(), right.as_bytes(), left_group == right_group);
                assert_eq!(same_json(a, b), expected, "{left} {right}");
                assert_eq!(json_digest(7, a) == json_digest(7, b), expected, "{left} {right}");
            }
        }
    }

    #[test]
    fn canonical_form_is_stable() {
        let json = br#"{"b": [-1.50, 200, 7, false], "a": "\u0041\u000a\u001F\""}"#;
        let form = br#"{"a":"A\n\u001f\"","b":[-15e-1,2e2,7,false]}"#;
        assert_eq!(json_digest(7, json), checksum(7, form));
    }

    #[test]
    fn deep_nesting_is_compared_by_bytes() {
        let nested = |depth, inner| format!("{}{inner}{}", "[".repeat(depth), "]".repeat(depth));
        let same = |depth, inner| {
            same_json(nested(depth, "1").as_bytes(), nested(depth, inner).as_bytes())
        };
        assert!(same(DEPTH_MAX, "1.0") && !same(DEPTH_MAX + 1, "1.0"));
        assert!(same(100_000, "1") && !same(100_000, "2"));
    }
}
