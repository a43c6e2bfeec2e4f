//! The gateway's certificates.

use http::Method;
use synod_api::{CaCertificate, CertificateList, CertificateParams};

use super::{ResponseFuture, with_query};
use crate::{AdminClient, percent_encode};

impl AdminClient {
    pub fn list_certificates(&self, app: Option<&str>) -> ResponseFuture<'_, CertificateList> {
        let params = CertificateParams { app: app.map(str::to_owned) };
        self.fetch(with_query("/v1/certificates", &params))
    }

    pub fn renew_certificate(&self, host: &str) -> ResponseFuture<'_, CertificateList> {
        self.without_body(Method::POST, format!("/v1/certificates/{}/renew", percent_encode(host)))
    }

    pub fn ensure_development_ca(&self) -> ResponseFuture<'_, CaCertificate> {
        self.without_body(Method::POST, "/v1/development-ca".into())
    }
}
