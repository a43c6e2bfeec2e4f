//! Member identities in certificates.

use rustls::pki_types::CertificateDer;
use synod_base::{ClusterId, MemberId};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::Error;

/// A member of a cluster, as its certificate names it: a SPIFFE id whose trust domain is the
/// cluster, `spiffe://<cluster>.synod/member/<member>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberIdentity {
    pub cluster: ClusterId,
    pub member: MemberId,
}

impl MemberIdentity {
    /// Extracts the identity from `certificate` without verifying its signature.
    ///
    /// # Errors
    /// Fails if it is not a member certificate.
    pub fn from_certificate(certificate: &CertificateDer<'_>) -> Result<Self, Error> {
        let uri = certificate_uri(certificate)?;
        Self::parse(&uri).ok_or_else(|| Error::Invalid {
            what: "the certificate",
            reason: format!("{uri} does not name a member"),
        })
    }

    pub(crate) fn uri(self) -> String {
        format!("{}/member/{}", cluster_uri(self.cluster), self.member)
    }

    fn parse(uri: &str) -> Option<Self> {
        let (cluster, member) = uri.split_once("/member/")?;
        let member = MemberId::new(u64::from_str_radix(member, 16).ok()?);
        let identity = Self { cluster: parse_cluster_uri(cluster)?, member };
        // Accept only the canonical spelling of the numbers.
        (identity.uri() == uri).then_some(identity)
    }
}

pub(crate) fn cluster_uri(cluster: ClusterId) -> String {
    format!("spiffe://{cluster}.synod")
}

pub(crate) fn parse_cluster_uri(uri: &str) -> Option<ClusterId> {
    let cluster = uri.strip_prefix("spiffe://")?.strip_suffix(".synod")?;
    u64::from_str_radix(cluster, 16).ok().map(ClusterId::new)
}

/// Returns the common name of a certificate's subject, or `None` unless there is exactly one.
#[must_use]
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let mut names = parsed.subject().iter_common_name();
    let name = names.next()?.as_str().ok()?.to_owned();
    names.next().is_none().then_some(name)
}

/// Returns the only URI among a certificate's subject alternative names.
pub(crate) fn certificate_uri(certificate: &CertificateDer<'_>) -> Result<String, Error> {
    let invalid = Error::invalid("the certificate");
    let (_, parsed) =
        X509Certificate::from_der(certificate).map_err(Error::invalid("the certificate"))?;
    let names = parsed.subject_alternative_name().map_err(Error::invalid("the certificate"))?;
    let names = names.iter().flat_map(|names| &names.value.general_names);
    let mut uris = names.filter_map(|name| match name {
        GeneralName::URI(uri) => Some((*uri).to_owned()),
        _ => None,
    });
    match (uris.next(), uris.next()) {
        (Some(uri), None) => Ok(uri),
        _ => Err(invalid("it does not carry exactly one URI")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extracts_common_name() {
        let ca = crate::ClusterCa::create(ClusterId::new(1)).unwrap();
        let request = crate::MemberKey::create().unwrap().request().unwrap();
        let certificates = ca.issue(MemberId::new(7), &request, &[]).unwrap();
        let name = common_name(&certificates[0]).unwrap();
        assert_eq!(name, "Synod member 0000000000000007");
        assert_eq!(common_name(&CertificateDer::from_slice(b"no certificate")), None);
    }

    #[test]
    fn parses_only_canonical_identity() {
        let identity = MemberIdentity { cluster: ClusterId::new(0xc1), member: MemberId::new(7) };
        let uri = identity.uri();
        assert_eq!(uri, "spiffe://00000000000000c1.synod/member/0000000000000007");
        assert_eq!(MemberIdentity::parse(&uri), Some(identity));
        for other in ["spiffe://c1.synod/member/7", "spiffe://x.synod/member/7", "", "/member/"] {
            assert_eq!(MemberIdentity::parse(other), None, "{other}");
        }
    }
}
