//! Authenticated requests to one repository of a registry or mirror.

mod upload;

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, RANGE, WWW_AUTHENTICATE};
use http::{Request, Response, StatusCode, Uri};
use hyper::body::Incoming;
use synod_oci::media_type::{DOCKER_INDEX, DOCKER_MANIFEST, INDEX, MANIFEST};
use synod_oci::{DOCKER_HUB, Digest, ImageManifest, ManifestDocument, Platform};
use synod_operation::{Failure, FailureKind};
use tokio::sync::{Mutex, OnceCell};

use crate::auth::{TokenChallenge, bearer_authorization};
use crate::credentials::Credentials;
use crate::progress::PullProgress;
use crate::retry::send_with_retries;
use crate::settings::{allows_plain_http, authority};
use crate::transport::{self, is_same_origin, read_document};

const INDEX_DEPTH_MAX: usize = 4;

/// Returns the URL of a registry. It uses plain HTTP only if that is allowed and the registry
/// accepts it.
pub(crate) async fn registry_url(registry: &str) -> Result<Uri> {
    let server = if registry == DOCKER_HUB { "registry-1.docker.io" } else { registry };
    let probe = Request::get(format!("http://{server}/v2/")).body(Bytes::new())?;
    // An HTTPS server closes the connection, redirects, or returns 400.
    let is_plain = allows_plain_http(probe.uri())
        && transport::send(probe).await.is_ok_and(|it| !matches!(it.status().as_u16(), 300..=400));
    Ok(format!("{}://{server}", if is_plain { "http" } else { "https" }).parse()?)
}

pub(crate) struct RepositoryClient<'a> {
    url: Uri,
    name: String,
    is_push: bool,
    progress: &'a PullProgress<'a>,
    credentials: OnceCell<Option<Credentials>>,
    /// Locked during a renewal, so that parallel downloads share one new token.
    authorization: Mutex<Option<String>>,
}

impl<'a> RepositoryClient<'a> {
    /// The path of `url`, if any, is a prefix of the repository's name.
    pub(crate) fn new(url: Uri, name: &str, progress: &'a PullProgress<'a>) -> Self {
        let name = format!("{}/{name}", url.path().trim_end_matches('/')).split_off(1);
        Self {
            url,
            name,
            is_push: false,
            progress,
            credentials: OnceCell::new(),
            authorization: Mutex::default(),
        }
    }

    /// Requests tokens that also allow pushing.
    pub(crate) fn for_push(self) -> Self {
        Self { is_push: true, ..self }
    }

    /// Uses `login`, if given, in place of the saved credentials.
    pub(crate) fn with_login(self, login: Option<Credentials>) -> Self {
        Self { credentials: OnceCell::new_with(login.map(Some)), ..self }
    }

    /// Returns the manifest for `platform` that a tag or digest names, and its bytes.
    pub(crate) async fn manifest(
        &self,
        version: &str,
        platform: &Platform,
    ) -> Result<(ImageManifest, Bytes)> {
        let mut version = version.to_owned();
        for _ in 0..=INDEX_DEPTH_MAX {
            let bytes = self.document("manifests", &version).await?;
            match ManifestDocument::parse(&bytes)? {
                ManifestDocument::Image(manifest) => return Ok((manifest, bytes)),
                ManifestDocument::Index(index) => {
                    version = index.select(platform)?.digest.to_string();
                }
            }
        }
        bail!("the image has more than {INDEX_DEPTH_MAX} nested indexes")
    }

    /// Reads an item of `manifests` or `blobs` into memory, and verifies it if `id` is a digest.
    pub(crate) async fn document(&self, collection: &str, id: &str) -> Result<Bytes> {
        let bytes = read_document(self.get(collection, id, 0).await?).await?;
        if let Ok(digest) = id.parse::<Digest>() {
            let server = authority(&self.url);
            ensure!(Digest::of(&bytes) == digest, "{server} sent content that does not match {id}");
        }
        Ok(bytes)
    }

    /// Requests an item from `offset` on. The server may ignore the offset.
    pub(crate) async fn get(
        &self,
        collection: &str,
        id: &str,
        offset: u64,
    ) -> Result<Response<Incoming>> {
        let mut request = Request::get(self.item_url(collection, id)?);
        if collection == "manifests" {
            request =
                request.header(ACCEPT, [INDEX, MANIFEST, DOCKER_INDEX, DOCKER_MANIFEST].join(", "));
        }
        if offset > 0 {
            request = request.header(RANGE, format!("bytes={offset}-"));
        }
        let (response, sender) = self.send(request.body(Bytes::new())?).await?;
        self.check_status(response, &sender).await
    }

    fn item_url(&self, collection: &str, id: &str) -> Result<Uri> {
        transport::resolve_url(&self.url, &format!("/v2/{}/{collection}/{id}", self.name))
    }

    /// Authenticates if the registry asks for it. Returns the last response and its URL.
    async fn send(&self, request: Request<Bytes>) -> Result<(Response<Incoming>, Uri)> {
        let send = async |authorization: Option<&str>| {
            let mut request = request.clone();
            if let Some(value) = authorization {
                request.headers_mut().insert(AUTHORIZATION, value.parse()?);
            }
            send_with_retries(&request, self.progress).await
        };
        let used = self.authorization.lock().await.clone();
        let (response, sender) = send(used.as_deref()).await?;
        // A challenge from a redirect's target must not obtain the registry's credentials.
        if response.status() == StatusCode::UNAUTHORIZED && is_same_origin(request.uri(), &sender) {
            let renewed = self.renew_authorization(used, &response).await?;
            return send(renewed.as_deref()).await;
        }
        Ok((response, sender))
    }

    async fn renew_authorization(
        &self,
        refused: Option<String>,
        response: &Response<Incoming>,
    ) -> Result<Option<String>> {
        let mut current = self.authorization.lock().await;
        if *current != refused {
            return Ok(current.clone());
        }
        let mut headers = response.headers().get_all(WWW_AUTHENTICATE).iter();
        let challenge = headers.find_map(|value| TokenChallenge::parse(value.to_str().ok()?));
        *current = match (challenge, self.credentials().await) {
            (Some(challenge), credentials) => {
                let request =
                    challenge.request(&self.url, &self.name, self.is_push, credentials)?;
                let (response, sender) = send_with_retries(&request, self.progress).await?;
                let response = self.check_status(response, &sender).await?;
                Some(bearer_authorization(&read_document(response).await?)?)
            }
            (None, Some(Credentials::Basic(encoded))) => Some(format!("Basic {encoded}")),
            (None, _) => None,
        };
        Ok(current.clone())
    }

    /// A broken credential helper is only a warning, because most images are public.
    async fn credentials(&self) -> Option<&Credentials> {
        let find = async || {
            Credentials::find(authority(&self.url)).await.unwrap_or_else(|error| {
                let action = if self.is_push { "pushing" } else { "pulling" };
                self.progress.message(&format!("warning: {action} without credentials: {error:#}"));
                None
            })
        };
        self.credentials.get_or_init(find).await.as_ref()
    }

    async fn check_status(
        &self,
        response: Response<Incoming>,
        sender: &Uri,
    ) -> Result<Response<Incoming>> {
        let status = response.status();
        let login = format!("`docker login {}`", authority(&self.url));
        let has_credentials = matches!(self.credentials.get(), Some(Some(_)));
        let (kind, remedy) = match status.as_u16() {
            200..=299 => return Ok(response),
            401 | 403 if has_credentials => (
                FailureKind::Denied,
                format!("; check the name, or renew the saved login with {login}"),
            ),
            401 | 403 => (FailureKind::Denied, format!("; check the name, or log in with {login}")),
            404 => (FailureKind::NotFound, "; check the name and the tag".to_owned()),
            429 => (
                FailureKind::Failed,
                format!("; try later, run {login}, or set SYNOD_REGISTRY_MIRRORS"),
            ),
            _ => (FailureKind::Failed, String::new()),
        };
        let body = read_document(response).await.unwrap_or_default();
        let body: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        let detail = body["errors"][0]["message"].as_str();
        let detail = detail
            .map(|text| format!(" ({:?})", synod_text::truncate(text, 200)))
            .unwrap_or_default();
        Err(Failure::new(kind, format!("{} returned {status}{detail}{remedy}", authority(sender)))
            .into())
    }
}
