//! Randomness from the kernel.

use std::io;

/// Returns `N` cryptographically random bytes.
///
/// # Errors
/// Fails if `getrandom` fails, which it does not on a booted system.
pub fn bytes<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    fill(&mut bytes)?;
    Ok(bytes)
}

/// Returns `bytes` random bytes as lowercase hex.
///
/// # Errors
/// See [`bytes`].
pub fn hex(bytes: usize) -> io::Result<String> {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut raw = vec![0; bytes];
    fill(&mut raw)?;
    let digit = |nibble: u8| char::from(DIGITS[usize::from(nibble)]);
    Ok(raw.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect())
}

fn fill(out: &mut [u8]) -> io::Result<()> {
    let mut rest = out;
    while !rest.is_empty() {
        let read = rustix::rand::getrandom(&mut *rest, rustix::rand::GetRandomFlags::empty())?;
        rest = &mut rest[read..];
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_draws_differ() {
        assert_ne!(bytes::<16>().unwrap(), bytes::<16>().unwrap());
        let (one, other) = (hex(8).unwrap(), hex(8).unwrap());
        assert_ne!(one, other);
        assert_eq!(one.len(), 16);
        assert!(one.chars().all(|c| c.is_ascii_hexdigit()));
    }
}
