//! One ACME order, validated by HTTP-01 (RFC 8555).

mod settings;
mod transport;

use std::time::Duration;

use instant_acme::{
    Account, AuthorizationStatus, ChallengeStatus, ChallengeType, Error, Identifier, Key, NewOrder,
    Order, OrderStatus, RetryPolicy,
};

pub use self::settings::AcmeSettings;
use self::transport::AcmeTransport;
use crate::CertificateError;
use crate::record::Challenge;

const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(120));

/// An order for one host.
pub(crate) struct AcmeOrder {
    order: Order,
    transport: AcmeTransport,
}

impl AcmeOrder {
    /// Creates the order. It registers the account each time, which returns an existing one (§7.3.1)
    /// and so also works with a CA that has lost its state.
    pub(crate) async fn start(
        settings: &AcmeSettings,
        account_key: &[u8],
        host: &str,
    ) -> Result<Self, CertificateError> {
        let transport = AcmeTransport::new(settings.tls_config().map_err(failure)?);
        let order = async {
            let der = account_key.to_vec().try_into().map_err(Error::Str)?;
            let key = (Key::from_pkcs8_der(account_key.into())?, der);
            let builder = Account::builder_with_http(Box::new(transport.clone()));
            let (account, _) = builder.create_from_key(key, settings.directory.clone()).await?;
            if let Some(email) = &settings.email {
                account.update_contacts(&[&format!("mailto:{email}")]).await?;
            }
            account.new_order(&NewOrder::new(&[Identifier::Dns(host.to_owned())])).await
        };
        let order = order.await.map_err(|error| transport.describe(error))?;
        Ok(Self { order, transport })
    }

    /// Returns the challenge to serve, or `None` if the CA remembers an earlier validation.
    pub(crate) async fn challenge(&mut self) -> Result<Option<Challenge>, CertificateError> {
        let mut authorizations = self.order.authorizations();
        let Some(authorization) = authorizations.next().await else { return Ok(None) };
        let mut authorization = authorization.map_err(|error| self.transport.describe(error))?;
        if authorization.status != AuthorizationStatus::Pending {
            return Ok(None);
        }
        let challenge = authorization.challenge(ChallengeType::Http01);
        let challenge = challenge.ok_or_else(|| failure("the CA offers no HTTP-01 challenge"))?;
        let response = challenge.key_authorization().as_str().to_owned();
        Ok(Some(Challenge { token: challenge.token.clone(), response }))
    }

    /// Has the challenge validated. Returns the chain and its new key as PEM.
    pub(crate) async fn finish(mut self) -> Result<String, CertificateError> {
        let bundle = async {
            self.validate().await?;
            let key = self.order.finalize().await?;
            Ok(format!("{}\n{key}", self.order.poll_certificate(&POLLING).await?))
        };
        bundle.await.map_err(|error| self.transport.describe(error))
    }

    async fn validate(&mut self) -> Result<(), Error> {
        if let Some(mut authorization) = self.order.authorizations().next().await.transpose()?
            && authorization.status == AuthorizationStatus::Pending
            && let Some(mut challenge) = authorization.challenge(ChallengeType::Http01)
            && challenge.status == ChallengeStatus::Pending
        {
            challenge.set_ready().await?;
        }
        let error = match self.order.poll_ready(&POLLING).await {
            Ok(OrderStatus::Ready) => return Ok(()),
            Ok(_) => Error::Other("the CA rejected the order".into()),
            Err(error) => error,
        };
        Err(self.challenge_error().await.unwrap_or(error))
    }

    /// Returns the reason for a failed validation, which the order may lack.
    async fn challenge_error(&mut self) -> Option<Error> {
        let mut authorizations = self.order.authorizations();
        let mut authorization = authorizations.next().await?.ok()?;
        let challenges = &authorization.refresh().await.ok()?.challenges;
        challenges.iter().find_map(|challenge| challenge.error.clone()).map(Error::Api)
    }
}

/// Returns a new key in PKCS #8 form.
pub(crate) fn generate_account_key() -> Result<Vec<u8>, synod_crypto::Error> {
    let (_, key) = Key::generate_pkcs8().map_err(|_| synod_crypto::Error::RngFailed)?;
    Ok(key.secret_pkcs8_der().to_vec())
}

pub(crate) fn failure(message: impl Into<String>) -> CertificateError {
    CertificateError::Acme { message: message.into(), retry_after_ms: 0 }
}
