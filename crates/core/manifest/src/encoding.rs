//! Decodes the bytes of a manifest file.

/// A file that is not UTF-8 or UTF-16 text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// Invalid UTF-8. The line and column are 1-based.
    #[error(
        "{line}:{column}: the byte 0x{byte:02X}{} is not UTF-8; save the file as UTF-8",
        latin_1_note(*.byte)
    )]
    Encoding {
        line: usize,
        /// The column in characters.
        column: usize,
        /// The first invalid byte.
        byte: u8,
    },
    #[error("1:1: this is not a text file")]
    NotText,
}

fn latin_1_note(byte: u8) -> String {
    if byte < 0xa0 { String::new() } else { format!(", {} in Latin-1,", char::from(byte)) }
}

/// Decodes UTF-8, or UTF-16 as Windows editors save it. Converts all line endings to `\n`, even
/// inside strings, because `\r` would break shell commands.
///
/// # Errors
///
/// Fails if the file has another encoding or is binary.
pub fn decode_text(bytes: &[u8]) -> Result<String, TextError> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes)?,
        // UTF-16 without a byte order mark: a manifest starts with an ASCII character.
        [1..=0xff, 0, ..] => decode_utf16(bytes, u16::from_le_bytes)?,
        [0, 1..=0xff, ..] => decode_utf16(bytes, u16::from_be_bytes)?,
        _ => decode_utf8(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes))?,
    };
    if text.contains('\0') {
        return Err(TextError::NotText);
    }
    Ok(if text.contains('\r') { text.replace("\r\n", "\n").replace('\r', "\n") } else { text })
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, TextError> {
    let (pairs, remainder) = bytes.as_chunks();
    let text = String::from_utf16(&pairs.iter().copied().map(unit).collect::<Vec<_>>());
    text.ok().filter(|_| remainder.is_empty()).ok_or(TextError::NotText)
}

fn decode_utf8(bytes: &[u8]) -> Result<String, TextError> {
    let error = match str::from_utf8(bytes) {
        Ok(text) => return Ok(text.to_owned()),
        Err(error) => error,
    };
    let (valid, rest) = bytes.split_at(error.valid_up_to());
    if bytes.contains(&0) {
        return Err(TextError::NotText);
    }
    let valid = str::from_utf8(valid).expect("the prefix is valid UTF-8");
    let column = valid.chars().rev().take_while(|character| *character != '\n').count() + 1;
    Err(TextError::Encoding { line: valid.matches('\n').count() + 1, column, byte: rest[0] })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_utf8_and_utf16() {
        let utf_16 = |unit: fn(u16) -> [u8; 2], mark: &str| {
            format!("{mark}a = 'ü'\r\n").encode_utf16().flat_map(unit).collect::<Vec<u8>>()
        };
        for bytes in [
            "a = 'ü'\n".as_bytes(),
            "\u{feff}a = 'ü'\r\n".as_bytes(),
            "a = 'ü'\r".as_bytes(),
            &utf_16(u16::to_le_bytes, "\u{feff}"),
            &utf_16(u16::to_be_bytes, "\u{feff}"),
            &utf_16(u16::to_le_bytes, ""),
            &utf_16(u16::to_be_bytes, ""),
        ] {
            assert_eq!(decode_text(bytes).as_deref(), Ok("a = 'ü'\n"), "{bytes:x?}");
        }
        assert_eq!(decode_text(b""), Ok(String::new()));
    }

    #[test]
    fn rejects_other_encodings() {
        let error = decode_text(b"x = 1\r\na = 'g\xfcn'").unwrap_err();
        assert_eq!(
            error.to_string(),
            "2:7: the byte 0xFC, ü in Latin-1, is not UTF-8; save the file as UTF-8"
        );
        for bytes in [&b"\x7fELF\x02\x01\0\xff"[..], b"\xff\xfea\0b", b"a = '\0'"] {
            assert_eq!(decode_text(bytes), Err(TextError::NotText), "{bytes:x?}");
        }
    }
}
