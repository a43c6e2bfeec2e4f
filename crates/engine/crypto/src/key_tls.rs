//! TLS 1.3 between peers identified only by their ed25519 keys (raw public keys, RFC 7250).
//!
//! The handshake proves only that each side holds the key it presents. The caller must get that key
//! from [`peer_key`] and authorize it before sending or trusting any data.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, NoServerSessionStorage};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, CommonState, DigitallySignedStruct, DistinguishedName,
    PeerIncompatible, ServerConfig, SignatureScheme,
};

use crate::ed25519::{PublicKey, SigningKey, is_weak, verify};
use crate::provider::provider;

/// The bytes before the key in a `SubjectPublicKeyInfo` (RFC 8410 §4): the algorithm 1.3.101.112,
/// and the header of a bit string.
const SPKI_PREFIX: [u8; 12] = [0x30, 0x2a, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 3, 0x21, 0];

/// Returns a server configuration that authenticates with `key`. Clients must authenticate too,
/// with any key.
#[must_use]
pub fn raw_key_server_config(key: &SigningKey) -> Arc<ServerConfig> {
    build_server_config(certified_key(&key.public_key(), key))
}

/// Returns a client configuration that authenticates with `key`. Servers must authenticate too,
/// with any key.
#[must_use]
pub fn raw_key_client_config(key: &SigningKey) -> Arc<ClientConfig> {
    build_client_config(certified_key(&key.public_key(), key))
}

/// Returns the peer's authenticated key once the handshake is complete.
#[must_use]
pub fn peer_key(connection: &CommonState) -> Option<PublicKey> {
    let presented = connection.peer_certificates().filter(|_| !connection.is_handshaking())?;
    parse_spki(presented.first()?).ok()
}

fn build_server_config(local_key: Arc<CertifiedKey>) -> Arc<ServerConfig> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .expect("the provider speaks TLS 1.3")
        .with_client_cert_verifier(Arc::new(AnyKeyVerifier))
        .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(local_key)));
    // Disable resumption, so that every connection proves possession of its key.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Arc::new(config)
}

fn build_client_config(local_key: Arc<CertifiedKey>) -> Arc<ClientConfig> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .expect("the provider speaks TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyKeyVerifier))
        .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(local_key)));
    config.resumption = Resumption::disabled();
    Arc::new(config)
}

/// Pairs the public key to present with the key that signs the handshake. They differ only in
/// tests.
fn certified_key(presented: &PublicKey, key: &SigningKey) -> Arc<CertifiedKey> {
    let key = PrivateKeyDer::Pkcs8(key.to_pkcs8().into());
    let key = provider().key_provider.load_private_key(key).expect("every seed is a key");
    Arc::new(CertifiedKey::new(vec![[&SPKI_PREFIX[..], presented].concat().into()], key))
}

fn parse_spki(presented: &[u8]) -> Result<PublicKey, rustls::Error> {
    let key = presented.strip_prefix(&SPKI_PREFIX).and_then(|key| key.try_into().ok());
    key.ok_or_else(|| CertificateError::BadEncoding.into())
}

/// Verifies the handshake signature. Rejects weak keys, whose signatures can be forged.
fn verify_handshake_signature(
    message: &[u8],
    presented: &[u8],
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, rustls::Error> {
    let key = parse_spki(presented)?;
    let is_valid = signed.scheme == SignatureScheme::ED25519
        && !is_weak(&key)
        && signed.signature().try_into().is_ok_and(|signature| verify(&key, message, signature));
    let valid = is_valid.then(HandshakeSignatureValid::assertion);
    valid.ok_or_else(|| CertificateError::BadSignature.into())
}

/// Accepts any peer that holds the ed25519 key it presents.
#[derive(Debug)]
struct AnyKeyVerifier;

impl ServerCertVerifier for AnyKeyVerifier {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        parse_spki(presented).map(|_| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _presented: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        presented: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_handshake_signature(message, presented, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

impl ClientCertVerifier for AnyKeyVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        presented: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        parse_spki(presented).map(|_| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _presented: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        presented: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_handshake_signature(message, presented, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConnection, ServerConnection};

    use super::*;

    /// Runs a handshake and returns the peer keys seen by the server and the client.
    fn handshake(
        client: Arc<ClientConfig>,
        server: Arc<ServerConfig>,
    ) -> Result<[Option<PublicKey>; 2], rustls::Error> {
        let mut client = ClientConnection::new(client, "any".try_into().unwrap())?;
        let mut server = ServerConnection::new(server)?;
        while client.is_handshaking() || server.is_handshaking() {
            let mut bytes = Vec::new();
            client.write_tls(&mut bytes).unwrap();
            server.read_tls(&mut &bytes[..]).unwrap();
            server.process_new_packets()?;
            bytes.clear();
            server.write_tls(&mut bytes).unwrap();
            client.read_tls(&mut &bytes[..]).unwrap();
            client.process_new_packets()?;
        }
        Ok([peer_key(&server), peer_key(&client)])
    }

    #[test]
    fn requires_possession_of_presented_key() {
        let [one, two, other] = [1, 2, 3].map(|seed| SigningKey::from_seed([seed; 32]));
        let peer_keys = handshake(raw_key_client_config(&one), raw_key_server_config(&two));
        assert_eq!(peer_keys, Ok([Some(one.public_key()), Some(two.public_key())]));
        let mismatched = || certified_key(&other.public_key(), &one);
        let rejected = Err(CertificateError::BadSignature.into());
        assert_eq!(
            handshake(build_client_config(mismatched()), raw_key_server_config(&two)),
            rejected
        );
        assert_eq!(
            handshake(raw_key_client_config(&two), build_server_config(mismatched())),
            rejected
        );
    }
}
