//! A certificate's subject as text.

use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Certificate};

/// The attribute types that have a keyword in RFC 2253, section 2.3.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// Returns a certificate's subject in the form of RFC 2253, as Java's `X500Principal` prints it.
#[must_use]
pub fn subject_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let mut names = Vec::new();
    for name in parsed.subject().iter() {
        names.insert(0, name.iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+"));
    }
    Some(names.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let oid = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    if let (Some(keyword), Ok(text)) = (keyword, attribute.as_str()) {
        return Some(format!("{keyword}={}", escape(text)));
    }
    let der = x509_parser::asn1_rs::ToDer::to_der_vec(attribute.attr_value()).ok()?;
    let hex: String = der.iter().map(|byte| format!("{byte:02x}")).collect();
    Some(format!("{}=#{hex}", keyword.unwrap_or(&oid)))
}

fn escape(text: &str) -> String {
    let inner = text.len() - text.trim_start_matches(' ').len()..text.trim_end_matches(' ').len();
    let mut escaped = String::new();
    for (at, character) in text.char_indices() {
        if r#",=+<>#;"\"#.contains(character) || !inner.contains(&at) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

    use super::*;

    #[test]
    fn prints_most_specific_name_first_and_escapes() {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        let email = DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]);
        for (kind, text) in
            [(DnType::OrganizationName, "A, B"), (DnType::CommonName, " a b"), (email, "e")]
        {
            params.distinguished_name.push(kind, text);
        }
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let expected = r"1.2.840.113549.1.9.1=#0c0165,CN=\ a b,O=A\, B";
        assert_eq!(subject_name(certificate.der()).unwrap(), expected);
    }
}
