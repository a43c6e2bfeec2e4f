//! Signatures against published vectors, and key files.

use std::os::unix::fs::PermissionsExt;

use synod_crypto::ed25519::{
    KeyFileError, PublicKey, Signature, SigningKey, is_weak, to_hex, verify, verify_all,
};

/// RFC 8032 §7.1, tests 1 to 3: seed, public key, message, signature.
const RFC_8032: [[&str; 4]; 3] = [
    [
        "9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60",
        "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a",
        "",
        "e5564300c360ac729086e2cc806e828a84877f1eb8e5d974d873e06522490155\
         5fb8821590a33bacc61e39701cf9b46bd25bf5f0595bbe24655141438e7a100b",
    ],
    [
        "4ccd089b28ff96da9db6c346ec114e0f5b8a319f35aba624da8cf6ed4fb8a6fb",
        "3d4017c3e843895a92b70aa74d1b7ebc9c982ccf2ec4968cc0cd55f12af4660c",
        "72",
        "92a009a9f0d4cab8720e820b5f642540a2b27b5416503f8fb3762223ebdb69da\
         085ac1e43e15996e458f3613d0f11d8c387b2eaeb4302aeeb00d291612bb0c00",
    ],
    [
        "c5aa8df43f9f837bedb7442f31dcb7b166d38535076f094b85ce3a2e0b4458f7",
        "fc51cd8e6218a1a38da47ed00230f0580816ed13ba3303ac5deb911548908025",
        "af82",
        "6291d657deec24024827e69c3abe01a30ce548a284743a445e3680d7db5ac3ac\
         18ff9b538d16f290ae67f760984dc6594a7c15e9716ed28dc027beceea1ec40a",
    ],
];

/// The encodings from which ZIP 215 (Zcash) makes its test vectors: the eight points of small order, then
/// the six encodings of such points that are not canonical.
const SMALL_ORDER: [&str; 14] = [
    "0100000000000000000000000000000000000000000000000000000000000000",
    "c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a",
    "0000000000000000000000000000000000000000000000000000000000000080",
    "26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05",
    "ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
    "26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc85",
    "0000000000000000000000000000000000000000000000000000000000000000",
    "c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac03fa",
    "0100000000000000000000000000000000000000000000000000000000000080",
    "ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
    "edffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
    "edffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
    "eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
    "eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
];

/// The order of the group, little-endian.
const GROUP_ORDER: &str = "edd3f55c1a631258d69cf7a2def9de1400000000000000000000000000000010";

/// No point has y = 2.
const OFF_CURVE: &str = "0200000000000000000000000000000000000000000000000000000000000000";

/// The first key of RFC 8032 as `openssl pkey` writes it, without the PEM header and footer.
const OPENSSL_KEY_BASE64: &str = "MC4CAQAwBQYDK2VwBCIEIJ1hsZ3v/VpguoRK9JLsLMREScVpezJpGXA7rAMcrn9g";

fn hex_bytes(hex: &str) -> Vec<u8> {
    let byte = |index| u8::from_str_radix(&hex[index..index + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(byte).collect()
}

fn hex_array<const N: usize>(hex: &str) -> [u8; N] {
    hex_bytes(hex).try_into().unwrap()
}

fn pem(label: &str, body: &str) -> String {
    format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n")
}

/// Asserts the same result for single verification, a batch of one, and either end of a batch with
/// valid signatures.
#[track_caller]
fn assert_validity(key: &PublicKey, message: &[u8], signature: &Signature, is_valid: bool) {
    let honest = SigningKey::from_seed([7; 32]);
    let honest = (&honest.public_key(), &b"honest"[..], &honest.sign(b"honest"));
    let item = (key, message, signature);
    let verdicts = [
        verify(key, message, signature),
        verify_all([item]),
        verify_all([item, honest]),
        verify_all([honest, honest, item]),
    ];
    assert_eq!(verdicts, [is_valid; 4], "key {}, signature {signature:02x?}", to_hex(key));
}

/// Returns `signature` with the little-endian `term` added to its `s`, without reduction.
fn add_to_s(mut signature: Signature, term: [u8; 32]) -> Signature {
    let mut carry = 0;
    for (byte, term) in signature[32..].iter_mut().zip(term) {
        [*byte, carry] = (u16::from(*byte) + u16::from(term) + u16::from(carry)).to_le_bytes();
    }
    signature
}

#[test]
fn signs_and_verifies_rfc_8032_vectors() {
    for [seed, public, message, signature] in RFC_8032 {
        let key = SigningKey::from_seed(hex_array(seed));
        assert_eq!(to_hex(&key.public_key()), public);
        assert_eq!(key.sign(&hex_bytes(message)), hex_array(signature));
        assert_validity(&hex_array(public), &hex_bytes(message), &hex_array(signature), true);
        assert_validity(&hex_array(public), b"another message", &hex_array(signature), false);
    }
}

#[test]
fn accepts_zip_215_vectors() {
    let mut all: Vec<(PublicKey, Signature)> = Vec::new();
    for key in SMALL_ORDER {
        all.extend(SMALL_ORDER.map(|r| (hex_array(key), hex_array(&format!("{r:0<128}")))));
    }
    for (key, signature) in &all {
        assert_validity(key, b"Zcash", signature, true);
        assert_validity(key, b"Zcash", &add_to_s(*signature, hex_array(GROUP_ORDER)), false);
    }
    assert!(verify_all(all.iter().map(|(key, signature)| (key, b"Zcash", signature))));
}

#[test]
fn rejects_unreduced_scalar_and_off_curve_points() {
    let key = SigningKey::from_seed([1; 32]);
    let mut signature = key.sign(b"m");
    assert_validity(&key.public_key(), b"m", &add_to_s(signature, hex_array(GROUP_ORDER)), false);
    assert_validity(&hex_array(OFF_CURVE), b"m", &signature, false);
    signature[..32].copy_from_slice(&hex_bytes(OFF_CURVE));
    assert_validity(&key.public_key(), b"m", &signature, false);
}

#[test]
fn two_wrong_signatures_do_not_cancel_out() {
    let key = SigningKey::from_seed([1; 32]);
    let (mut s_plus_one, mut s_minus_one) = (key.sign(b"m"), key.sign(b"m"));
    s_plus_one[32] += 1;
    s_minus_one[32] -= 1;
    let key = key.public_key();
    assert!(!verify_all([(&key, b"m", &s_plus_one), (&key, b"m", &s_minus_one)]));
}

#[test]
fn empty_batch_is_valid() {
    assert!(verify_all::<&[u8]>([]));
}

#[test]
fn small_order_and_off_curve_keys_are_weak() {
    for key in SMALL_ORDER.into_iter().chain([OFF_CURVE]) {
        assert!(is_weak(&hex_array(key)), "{key}");
    }
    assert!(!is_weak(&SigningKey::generate().unwrap().public_key()));
}

#[test]
fn key_file_matches_openssl_and_is_never_overwritten() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("key.pem");
    let key = SigningKey::from_seed(hex_array(RFC_8032[0][0]));
    key.write_new(&path).unwrap();
    assert_eq!(std::fs::read_to_string(&path).unwrap(), pem("PRIVATE KEY", OPENSSL_KEY_BASE64));
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let again = SigningKey::generate().unwrap().write_new(&path);
    assert!(matches!(again, Err(KeyFileError::Exists { .. })), "{again:?}");
    assert_eq!(SigningKey::read(&path).unwrap().public_key(), key.public_key());
}

#[test]
fn errors_include_path_and_hint() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("key.pem");
    let mut errors = vec![SigningKey::read(&path).unwrap_err()];
    errors.push(SigningKey::from_seed([1; 32]).write_new(&path.join("below")).unwrap_err());
    let x25519 = OPENSSL_KEY_BASE64.replace("K2Vw", "K2Vu");
    for text in [
        String::new(),
        pem("PUBLIC KEY", OPENSSL_KEY_BASE64),
        pem("PRIVATE KEY", &OPENSSL_KEY_BASE64[..60]),
        pem("PRIVATE KEY", &x25519),
    ] {
        std::fs::write(&path, text).unwrap();
        errors.push(SigningKey::read(&path).unwrap_err());
    }
    for error in errors.iter().map(ToString::to_string) {
        assert!(error.contains("key.pem") && error.contains("`synod keygen`"), "{error}");
    }
}

#[test]
fn debug_shows_only_the_public_key() {
    let [seed, public, ..] = RFC_8032[0];
    let debug = format!("{:?}", SigningKey::from_seed(hex_array(seed)));
    assert_eq!(debug, format!("SigningKey {{ public_key: \"{public}\", .. }}"));
}
