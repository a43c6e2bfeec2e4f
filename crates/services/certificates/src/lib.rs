//! Issues and renews the gateway's certificates.
//!
//! Each host with a `tls` route has one certificate, from an ACME directory, the development CA or
//! the app's secrets. Issued certificates, their keys, the ACME account and the CA are secrets of
//! the reserved app [`synod_secrets::TLS_APP`], so key rotation and backups cover them. A record
//! per host holds the backoff and the current challenge.
//!
//! One daemon per store issues each kind. Every daemon reads the results and the challenges from
//! the store, and passes them to its gateway. Until a route has `tls`, only the apps are watched.

mod acme;
mod certificates;
mod error;
mod hosts;
mod record;
mod schedule;
mod status;
mod store;
#[cfg(test)]
mod tests;

pub use acme::AcmeSettings;
pub use certificates::{Certificates, ServedCertificates};
pub use error::CertificateError;
pub use hosts::CertificateSource;
pub use status::{CertificateState, CertificateStatus};
pub use synod_crypto::SiteCertificate;
