//! Encodes the keys and values of client calls. Shared by clients and oracles.

/// The index of a simulated client.
pub type ClientId = u32;

/// One of a handful of keys that clients share. Locks are keys from [`FIRST_LOCK_KEY`] on.
pub type Key = u32;

/// Lock `n` is key `FIRST_LOCK_KEY + n`. Ordinary keys are smaller.
pub const FIRST_LOCK_KEY: Key = 1 << 16;

/// A number that is written at most once in a run, and so identifies a write.
pub type Serial = u64;

/// Returns a key's name in the store: `k3`, or `lock3` for `FIRST_LOCK_KEY + 3`.
#[must_use]
pub fn key_name(key: Key) -> String {
    match key.checked_sub(FIRST_LOCK_KEY) {
        Some(lock) => format!("lock{lock}"),
        None => format!("k{key}"),
    }
}

/// Parses the output of [`key_name`].
#[must_use]
pub fn parse_key(name: &[u8]) -> Option<Key> {
    let (digits, base) = match name.strip_prefix(b"lock") {
        Some(digits) => (digits, FIRST_LOCK_KEY),
        None => (name.strip_prefix(b"k")?, 0),
    };
    if digits.is_empty() || digits.len() > 5 || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let number = digits.iter().fold(0, |number, digit| number * 10 + Key::from(digit - b'0'));
    Some(base + number)
}

/// Encodes the value of a write: the serial, then the client.
#[must_use]
pub fn encode_value(serial: Serial, client: ClientId) -> [u8; 12] {
    let mut value = [0; 12];
    value[..8].copy_from_slice(&serial.to_le_bytes());
    value[8..].copy_from_slice(&client.to_le_bytes());
    value
}

/// Extracts the serial from the output of [`encode_value`].
#[must_use]
pub fn decode_serial(value: &[u8]) -> Option<Serial> {
    let (serial, client) = value.split_first_chunk::<8>()?;
    (client.len() == 4).then(|| Serial::from_le_bytes(*serial))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_values_round_trip() {
        for key in [0, 7, 65_535, FIRST_LOCK_KEY, FIRST_LOCK_KEY + 12] {
            assert_eq!(parse_key(key_name(key).as_bytes()), Some(key));
        }
        for name in ["", "k", "lock", "kx", "lock-1", "x1", "k999999"] {
            assert_eq!(parse_key(name.as_bytes()), None, "{name}");
        }
        assert_eq!(decode_serial(&encode_value(77, 3)), Some(77));
        assert_eq!(decode_serial(b"short"), None);
    }
}
