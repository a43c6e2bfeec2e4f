//! The routes and metrics of the gateway's certificates. None of them returns a private key.

use axum::extract::{Path, State};
use http::StatusCode;
use synod_api::{CaCertificate, CertificateList, CertificateParams};
use synod_certificates::{CertificateError, CertificateStatus};
use synod_rest::{Json, Problem, ProblemKind, QueryParams, routes};
use synod_serve::MetricsPage;

use crate::api::AdminApi;

routes! {
    #[cfg(test)]
    AdminApi;
    "certificates" {
        /// List the certificates of the routes with `tls`
        list_certificates: get "/v1/certificates" => list;
        /// Order a host's certificate now
        ///
        /// Its state is `pending` until the order ends. The response lists all certificates.
        renew_certificate: post "/v1/certificates/{host}/renew" => renew, status(202);
        /// Return the development CA's certificate, and create the CA if needed
        ensure_development_ca: post "/v1/development-ca" => development_ca;
    }
}

async fn list(
    State(api): State<AdminApi>,
    QueryParams(params): QueryParams<CertificateParams>,
) -> Result<Json<CertificateList>, Problem> {
    let certificates = api.deps().certificates.list(params.app.as_deref()).await;
    Ok(Json(CertificateList { certificates: certificates.map_err(problem)? }))
}

async fn renew(
    State(api): State<AdminApi>,
    Path(host): Path<String>,
) -> Result<(StatusCode, Json<CertificateList>), Problem> {
    api.deps().certificates.renew(&host).await.map_err(problem)?;
    Ok((
        StatusCode::ACCEPTED,
        list(State(api), QueryParams(CertificateParams { app: None })).await?,
    ))
}

async fn development_ca(State(api): State<AdminApi>) -> Result<Json<CaCertificate>, Problem> {
    if !api.deployer().control().is_supported() {
        let detail = "certificates need Synod's own store, and this daemon uses etcd";
        return Err(Problem::new(ProblemKind::Unsupported, detail));
    }
    let pem = api.deps().certificates.development_ca().await.map_err(problem)?;
    Ok(Json(CaCertificate { pem }))
}

fn problem(error: CertificateError) -> Problem {
    use CertificateError as E;
    let kind = match error {
        E::Acme { .. } | E::ClockAhead | E::Crypto(_) => ProblemKind::Internal,
        E::NoHttpListener(_) | E::Uploaded(_) => ProblemKind::CertificateNotRenewable,
        E::NotFound(_) => ProblemKind::CertificateNotFound,
        E::Secret(error) => return error.into(),
    };
    Problem::new(kind, error.to_string())
}

pub(crate) async fn write_metrics(page: &mut MetricsPage, api: &AdminApi) {
    let certificates = match api.deps().certificates.list(None).await {
        Ok(certificates) if certificates.is_empty() => return,
        Ok(certificates) => certificates,
        Err(error) => return tracing::warn!(%error, "cannot read certificate metrics"),
    };
    let name = "synod_gateway_certificate_expiry_timestamp_seconds";
    page.family(name, "gauge", "The expiry of the host's certificate, or 0 without a usable one.");
    for status in &certificates {
        page.value(name, &labels(status), status.expires_ms.unwrap_or(0) / 1000);
    }
    let name = "synod_gateway_certificate_failed";
    page.family(name, "gauge", "Whether the last order failed, or the secrets are not usable.");
    for status in &certificates {
        page.value(name, &labels(status), u8::from(status.error.is_some()));
    }
}

fn labels(status: &CertificateStatus) -> [(&'static str, &str); 3] {
    [("app", &status.app), ("host", &status.host), ("source", status.source.as_str())]
}
