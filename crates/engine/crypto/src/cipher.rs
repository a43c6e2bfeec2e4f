//! Authenticated encryption with AES-256-GCM.
//!
//! A ciphertext is a random 96-bit nonce, the encrypted bytes and a 128-bit tag. Random nonces
//! limit one key to 2^32 encryptions.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use crate::{Error, random};

pub type CipherKey = [u8; 32];

/// Encrypts `plaintext`, and binds it to `context`, the associated data.
///
/// # Errors
/// Fails if the system's random number generator is unavailable.
pub fn encrypt(key: &CipherKey, context: &[u8], plaintext: &[u8]) -> Result<Vec<u8>, Error> {
    let nonce = random::<NONCE_LEN>()?;
    let mut body = plaintext.to_vec();
    expand(key)
        .seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(context),
            &mut body,
        )
        .map_err(Error::invalid("the plaintext"))?;
    Ok([&nonce[..], &body].concat())
}

/// Returns `None` if the key or the context is wrong, or if the ciphertext was modified.
#[must_use]
pub fn decrypt(key: &CipherKey, context: &[u8], ciphertext: &[u8]) -> Option<Vec<u8>> {
    let (nonce, body) = ciphertext.split_first_chunk()?;
    let (nonce, mut body) = (Nonce::assume_unique_for_key(*nonce), body.to_vec());
    Some(expand(key).open_in_place(nonce, Aad::from(context), &mut body).ok()?.to_vec())
}

fn expand(key: &CipherKey) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("AES-256 takes 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authenticates_key_context_and_every_byte() {
        let ciphertext = encrypt(&[1; 32], b"context", b"text").unwrap();
        assert_ne!(ciphertext, encrypt(&[1; 32], b"context", b"text").unwrap());
        assert_eq!(decrypt(&[1; 32], b"context", &ciphertext).unwrap(), b"text");
        assert_eq!(decrypt(&[2; 32], b"context", &ciphertext), None);
        assert_eq!(decrypt(&[1; 32], b"other", &ciphertext), None);
        for index in 0..ciphertext.len() {
            let mut modified = ciphertext.clone();
            modified[index] ^= 1;
            assert_eq!(decrypt(&[1; 32], b"context", &modified), None);
            assert_eq!(decrypt(&[1; 32], b"context", &ciphertext[..index]), None);
        }
    }
}
