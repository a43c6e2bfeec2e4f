//! Receipts: payment numbers that are signed with the payment key.
//!
//! Each call reads the key's file, so a rotation needs neither a restart nor a signal.

use std::io;

use ring::hmac;
use shop_chassis::read_file;

pub(crate) fn sign(payment: &str) -> io::Result<String> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &read_file("key")?);
    Ok(format!("{payment}.{}", const_hex::encode(hmac::sign(&key, payment.as_bytes()))))
}

/// Accepts the current key, and the previous key until its rotation is finished.
pub(crate) fn is_valid(receipt: &str) -> io::Result<bool> {
    let Some((payment, signature)) = receipt.split_once('.') else { return Ok(false) };
    let Ok(signature) = const_hex::decode(signature) else { return Ok(false) };
    let keys = [read_file("key")?, read_file("key.previous")?];
    // The previous key is empty outside a rotation, and anyone could sign with an empty key.
    Ok(keys.iter().filter(|key| !key.is_empty()).any(|key| {
        let key = hmac::Key::new(hmac::HMAC_SHA256, key);
        hmac::verify(&key, payment.as_bytes(), &signature).is_ok()
    }))
}
