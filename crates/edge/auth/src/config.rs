//! The secrets that an authenticator is compiled from, and the errors of compiling one.

use http::HeaderName;

/// Returns the values of the app's secret with the given name.
pub type SecretLookup<'a> = &'a dyn Fn(&str) -> Option<SecretValues>;

#[derive(Clone, PartialEq, Eq)]
pub struct SecretValues {
    pub current: Vec<u8>,
    /// The old value during a rotation.
    pub previous: Option<Vec<u8>>,
}

#[derive(Debug, thiserror::Error)]
pub enum AuthConfigError {
    #[error("{text:?} is not a valid {kind}")]
    InvalidSetting { kind: &'static str, text: String },
    #[error("secret {name} {problem}; run `synod secret set {name}`")]
    UnusableSecret { name: String, problem: &'static str },
}

impl AuthConfigError {
    pub(crate) fn setting(kind: &'static str, text: &str) -> Self {
        Self::InvalidSetting { kind, text: text.to_owned() }
    }

    pub(crate) fn secret(name: &str, problem: &'static str) -> Self {
        Self::UnusableSecret { name: name.to_owned(), problem }
    }
}

/// Parses the values of a secret, the current one first. Skips an unusable previous value, so that
/// a rotation can repair a secret.
pub(crate) fn parse_secret<T>(
    secrets: SecretLookup<'_>,
    name: &str,
    parse: impl Fn(Vec<u8>) -> Result<T, &'static str>,
) -> Result<Vec<T>, AuthConfigError> {
    let values = secrets(name).ok_or_else(|| AuthConfigError::secret(name, "has no value"))?;
    let current =
        parse(values.current).map_err(|problem| AuthConfigError::secret(name, problem))?;
    Ok([current].into_iter().chain(values.previous.and_then(|value| parse(value).ok())).collect())
}

pub(crate) fn header_name(name: &str) -> Result<HeaderName, AuthConfigError> {
    name.parse().map_err(|_| AuthConfigError::setting("header name", name))
}
