//! Formats keys and values as text. They are untrusted, so control characters are escaped.

use std::fmt::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use synod_correlate::printable;

/// Escapes `bytes` onto one line. Doubles backslashes, so that distinct values never look the same.
pub(crate) fn escape_line(bytes: &[u8]) -> String {
    bytes.split(|byte| *byte == b'\\').map(escape).collect::<Vec<_>>().join(r"\\")
}

fn escape(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        // `printable` would silently drop colour codes, and keep tabs.
        text += &printable(&chunk.valid().replace('\x1b', "\\u{1b}").replace('\t', "\\t"), false);
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

/// Escapes `bytes` for reading, keeping line breaks and backslashes.
pub(crate) fn escape_multiline(bytes: &[u8]) -> String {
    bytes.split(|byte| *byte == b'\n').map(escape).collect::<Vec<_>>().join("\n")
}

/// Sets the field `name` of a JSON object, or `name_base64` if the bytes are not UTF-8.
pub(crate) fn set_field(object: &mut Value, name: &str, bytes: &[u8]) {
    match str::from_utf8(bytes) {
        Ok(text) => object[name] = text.into(),
        Err(_) => object[format!("{name}_base64")] = STANDARD.encode(bytes).into(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn escapes_control_bytes() {
        let hostile = b"\x1b[8mhidden\x1b]0;title\x07\r\xc2\x9b\xff\ta\nb";
        let expected = r"\u{1b}[8mhidden\u{1b}]0;title\u{7}\r\u{9b}\xff\ta";
        assert_eq!(escape_line(hostile), format!("{expected}\\nb"));
        assert_eq!(escape_multiline(hostile), format!("{expected}\nb"));
    }

    #[test]
    fn doubles_backslashes() {
        assert_eq!(escape_line(b"x\\ny\n"), r"x\\ny\n");
    }

    #[test]
    fn uses_base64_only_for_invalid_utf8() {
        let mut object = json!({});
        set_field(&mut object, "key", "é".as_bytes());
        set_field(&mut object, "value", b"\xff");
        assert_eq!(object, json!({ "key": "é", "value_base64": "/w==" }));
    }
}
