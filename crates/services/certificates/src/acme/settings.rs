//! The daemon's ACME settings.

use std::sync::Arc;

use http::Uri;
use rustls::ClientConfig;

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

#[derive(Clone, Debug)]
pub struct AcmeSettings {
    /// Whether a CA can reach this daemon's gateway. Nothing is ordered otherwise.
    pub has_http_listener: bool,
    pub(crate) directory: String,
    pub(crate) email: Option<String>,
    ca_path: Option<String>,
}

impl Default for AcmeSettings {
    fn default() -> Self {
        Self {
            has_http_listener: false,
            directory: LETS_ENCRYPT.into(),
            email: None,
            ca_path: None,
        }
    }
}

impl AcmeSettings {
    /// Lets a cluster's server order through the other gateways, if it has ACME settings. A server
    /// without any would use the default CA, whichever the operator has chosen on the others.
    #[must_use]
    pub fn in_cluster(self) -> Self {
        let is_configured = self.email.is_some() || self.directory != LETS_ENCRYPT;
        Self { has_http_listener: self.has_http_listener || is_configured, ..self }
    }

    /// Checks the values of `SYNOD_ACME_DIRECTORY`, `SYNOD_ACME_EMAIL` and `SYNOD_ACME_CA`. An empty
    /// value selects the default. The CA file is read for each order, so its loss cannot keep the
    /// daemon from starting.
    ///
    /// # Errors
    /// Fails with a message that names the invalid variable.
    pub fn new(
        directory: Option<&str>,
        email: Option<&str>,
        ca_path: Option<&str>,
    ) -> Result<Self, String> {
        let check = |name, value: Option<&str>, is_valid: fn(&str) -> bool, expected| match value {
            None | Some("") => Ok(None),
            Some(value) if is_valid(value) => Ok(Some(value.to_owned())),
            Some(value) => Err(format!("SYNOD_ACME_{name} can't be {value:?}; use {expected}")),
        };
        let directory = check("DIRECTORY", directory, is_https_url, "an https:// URL")?;
        Ok(Self {
            has_http_listener: false,
            directory: directory.unwrap_or_else(|| LETS_ENCRYPT.into()),
            email: check("EMAIL", email, is_email, "one address, such as ops@example.org")?,
            ca_path: check("CA", ca_path, |path| path.starts_with('/'), "an absolute path")?,
        })
    }

    pub(super) fn tls_config(&self) -> Result<Arc<ClientConfig>, String> {
        let Some(path) = &self.ca_path else {
            return synod_http_client::system_tls_config().map_err(|error| error.to_string());
        };
        let pem = std::fs::read(path)
            .map_err(|error| format!("cannot read {path} (SYNOD_ACME_CA): {error}"))?;
        synod_crypto::client_config(&pem, None, &["http/1.1"])
            .map_err(|error| format!("cannot use {path} (SYNOD_ACME_CA): {error}"))
    }
}

pub(super) fn is_https_url(text: &str) -> bool {
    text.parse::<Uri>().is_ok_and(|url| url.scheme_str() == Some("https"))
}

fn is_email(text: &str) -> bool {
    let is_part = |part: &str| !part.is_empty() && !part.contains(['@', ',', ':', ' ', '\n']);
    text.split_once('@').is_some_and(|(user, domain)| is_part(user) && is_part(domain))
}
