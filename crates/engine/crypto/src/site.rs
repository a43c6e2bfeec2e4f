//! Certificates for the hosts of routes. A *bundle* is PEM text with a chain and its private key.

use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::time::ASN1Time;

use crate::pem::{parse_certificates, parse_key, pem};
use crate::provider::provider;
use crate::{Error, random};

const CA_SUBJECT: &str = "the development CA";
const SUBJECT: &str = "the certificate";
const CA_DAYS: u64 = 20 * 365;
const LEAF_DAYS: u64 = 30;
const CLOCK_SKEW: Duration = Duration::from_secs(3600);

/// A chain that names a host, and its private key.
#[derive(Clone, PartialEq, Eq)]
pub struct SiteCertificate {
    pub host: String,
    pub chain_pem: String,
    pub key_pem: String,
    pub not_before_ms: u64,
    pub not_after_ms: u64,
}

impl SiteCertificate {
    /// Parses PEM texts, either of which may be a bundle. `host` is a name, a wildcard or an IP
    /// address. Neither the issuer nor the dates are verified.
    ///
    /// # Errors
    /// Fails if a text is malformed, or the first certificate is for another key or host.
    pub fn parse(host: &str, chain: &[u8], key: &[u8]) -> Result<Self, Error> {
        let chain = parse_certificates(chain)?;
        let (_, leaf) = X509Certificate::from_der(&chain[0]).map_err(Error::invalid(SUBJECT))?;
        check_host(&chain[0], host)?;
        let ms = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0) * 1000;
        Ok(Self {
            host: host.to_owned(),
            chain_pem: chain.iter().map(|der| pem("CERTIFICATE", der)).collect(),
            key_pem: matching_key(&chain, key)?,
            not_before_ms: ms(leaf.validity().not_before),
            not_after_ms: ms(leaf.validity().not_after),
        })
    }
}

impl std::fmt::Debug for SiteCertificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SiteCertificate").field("host", &self.host).finish_non_exhaustive()
    }
}

/// The CA of routes with `tls = "local"`.
pub struct DevelopmentCa {
    certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

impl DevelopmentCa {
    /// Returns the bundle of a new CA.
    ///
    /// # Errors
    /// Fails if the system's random number generator fails.
    pub fn generate() -> Result<String, Error> {
        let key = KeyPair::generate().map_err(Error::invalid(CA_SUBJECT))?;
        // Trust stores confuse CAs that have the same name.
        let name = format!("Synod development CA {}", synod_base::hex(&random::<4>()?));
        let mut params = certificate_params(&name, Vec::new(), CA_DAYS)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let certificate = params.self_signed(&key).map_err(Error::invalid(CA_SUBJECT))?;
        Ok(certificate.pem() + &key.serialize_pem())
    }

    /// # Errors
    /// Fails if the bundle is malformed.
    pub fn parse(bundle: &[u8]) -> Result<Self, Error> {
        let certificate = parse_certificates(bundle)?.remove(0);
        let key = parse_key(&String::from_utf8_lossy(bundle), CA_SUBJECT)?;
        let issuer =
            Issuer::from_ca_cert_der(&certificate, key).map_err(Error::invalid(CA_SUBJECT))?;
        Ok(Self { certificate, issuer })
    }

    #[must_use]
    pub fn certificate_pem(&self) -> String {
        pem("CERTIFICATE", &self.certificate)
    }

    /// Returns a new bundle for `host`.
    ///
    /// # Errors
    /// Fails if the host is invalid, or key generation fails.
    pub fn issue(&self, host: &str) -> Result<String, Error> {
        let key = KeyPair::generate().map_err(Error::invalid(SUBJECT))?;
        let hosts = vec![host.trim_matches(['[', ']']).to_owned()];
        let mut params = certificate_params("Synod development certificate", hosts, LEAF_DAYS)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(&key, &self.issuer).map_err(Error::invalid(SUBJECT))?;
        Ok(certificate.pem() + &key.serialize_pem())
    }
}

fn certificate_params(
    name: &str,
    hosts: Vec<String>,
    days: u64,
) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(hosts).map_err(Error::invalid("the host name"))?;
    let now = SystemTime::now();
    params.not_before = (now - CLOCK_SKEW).into();
    params.not_after = (now + Duration::from_secs(days * 86_400)).into();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

fn check_host(leaf: &CertificateDer<'_>, host: &str) -> Result<(), Error> {
    // Only a wildcard certificate matches an arbitrary label.
    let name = host.trim_matches(['[', ']']).replacen('*', "arbitrary-label", 1);
    let name = ServerName::try_from(name).map_err(Error::invalid("the host name"))?;
    let leaf = ParsedCertificate::try_from(leaf).map_err(Error::invalid(SUBJECT))?;
    rustls::client::verify_server_name(&leaf, &name).map_err(|_| {
        Error::invalid(SUBJECT)(format!("its subject alternative names do not cover {host}"))
    })
}

/// Returns the private key in `text` as PEM, if it belongs to `chain`.
fn matching_key(chain: &[CertificateDer<'static>], text: &[u8]) -> Result<String, Error> {
    let invalid = Error::invalid("the private key");
    // The parser's errors may quote the text.
    let key = PrivateKeyDer::from_pem_slice(text)
        .map_err(|_| invalid("it is not an unencrypted key in PEM format"))?;
    let label = match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    let key_pem = pem(label, key.secret_der());
    match CertifiedKey::from_der(chain.to_vec(), key, &provider()) {
        Ok(_) => Ok(key_pem),
        Err(rustls::Error::InconsistentKeys(_)) => {
            Err(invalid("it belongs to another certificate"))
        }
        Err(_) => Err(invalid("it must be RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519")),
    }
}
