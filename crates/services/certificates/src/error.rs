//! The crate's error type.

use synod_secrets::SecretError;

#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error("{message}")]
    Acme { message: String, retry_after_ms: u64 },
    #[error(
        "the new certificate is already due for renewal, so this machine's clock is probably ahead"
    )]
    ClockAhead,
    #[error(transparent)]
    Crypto(#[from] synod_crypto::Error),
    #[error(
        "cannot order a certificate for {0}, because the daemon has no public HTTP listener; add \
         one to SYNOD_GATEWAY_LISTEN"
    )]
    NoHttpListener(String),
    #[error("no route has `tls` and the host {0}; `synod cert ls` lists the certificates")]
    NotFound(String),
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error("the certificate of {0} comes from secrets; replace them with `synod secret set`")]
    Uploaded(String),
}

impl From<synod_store::Error> for CertificateError {
    fn from(error: synod_store::Error) -> Self {
        Self::Secret(error.into())
    }
}
