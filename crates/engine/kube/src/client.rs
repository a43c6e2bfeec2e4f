//! Connects to the API server, and reads and writes objects.

use std::time::Duration;

use futures_util::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::{Method, Request};
use kube::config::KubeConfigOptions;
use kube::{Client, Config};
use serde_json::{Value, json};
use synod_k8s::{ObjectKind, names};

use crate::{KubeError, kubeconfig};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Boxing keeps `kube`'s code out of the calling crates.
pub type KubeFuture<'a, T> = BoxFuture<'a, Result<T, KubeError>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteMode {
    /// The API server validates and admits the object, but does not store it.
    DryRun,
    Persist,
}

#[derive(Clone)]
pub struct KubeClient {
    pub(crate) inner: Client,
}

impl KubeClient {
    /// Uses the Pod's service account and namespace.
    pub fn in_cluster() -> Result<Self, KubeError> {
        Self::new(Config::incluster().map_err(|error| KubeError::config(&error))?)
    }

    /// Uses a context of the kubeconfig. The defaults are the current context and its namespace.
    #[must_use]
    pub fn from_kubeconfig(
        context: Option<String>,
        namespace: Option<String>,
    ) -> KubeFuture<'static, Self> {
        Box::pin(async move {
            let options = KubeConfigOptions { context, ..Default::default() };
            let config = Config::from_custom_kubeconfig(kubeconfig::read()?, &options).await;
            let mut config = config.map_err(|error| KubeError::config(&error))?;
            config.default_namespace = namespace.unwrap_or(config.default_namespace);
            Self::new(config)
        })
    }

    pub(crate) fn new(config: Config) -> Result<Self, KubeError> {
        Ok(Self { inner: Client::try_from(config).map_err(|error| KubeError::config(&error))? })
    }

    #[must_use]
    pub fn namespace(&self) -> &str {
        self.inner.default_namespace()
    }

    #[must_use]
    pub fn collection_path(&self, kind: ObjectKind) -> String {
        let version = kind.api_version();
        let root = if version.contains('/') { "apis" } else { "api" };
        format!("/{root}/{version}/namespaces/{}/{}", self.namespace(), kind.resource())
    }

    /// Sends a request and parses its response. A `PATCH` is a server-side apply.
    #[must_use]
    pub fn request(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<&Value>,
    ) -> KubeFuture<'_, Value> {
        let content_type = if method == Method::PATCH {
            "application/apply-patch+yaml"
        } else {
            "application/json"
        };
        self.send(method, &with_query(path, query), content_type, body)
    }

    /// Changes some fields of an object with a strategic merge patch.
    pub async fn patch(
        &self,
        kind: ObjectKind,
        name: &str,
        patch: &Value,
    ) -> Result<Value, KubeError> {
        let path = format!("{}/{name}", self.collection_path(kind));
        self.send(Method::PATCH, &path, "application/strategic-merge-patch+json", Some(patch)).await
    }

    fn send(
        &self,
        method: Method,
        uri: &str,
        content_type: &str,
        body: Option<&Value>,
    ) -> KubeFuture<'_, Value> {
        let request =
            Request::builder().method(method).uri(uri).header(CONTENT_TYPE, content_type).body(
                body.map(|body| synod_yaml::escape_json(&body.to_string()).into_bytes())
                    .unwrap_or_default(),
            );
        Box::pin(async move {
            let request = request.map_err(|error| KubeError::config(&error))?;
            let text =
                tokio::time::timeout(REQUEST_TIMEOUT, self.inner.request_text(request)).await;
            let text = text.map_err(|_| KubeError::Transport("the request timed out".into()))??;
            serde_json::from_str(&text).map_err(|error| KubeError::transport(&error))
        })
    }

    pub async fn get(&self, kind: ObjectKind, name: &str) -> Result<Option<Value>, KubeError> {
        let path = format!("{}/{name}", self.collection_path(kind));
        match self.request(Method::GET, &path, &[], None).await {
            Err(error) if error.has_status(404) => Ok(None),
            object => object.map(Some),
        }
    }

    /// Returns the objects that match `query`, such as a `labelSelector`. They lack the `kind` field.
    pub async fn list(
        &self,
        kind: ObjectKind,
        query: &[(&str, &str)],
    ) -> Result<Vec<Value>, KubeError> {
        let mut list = self.request(Method::GET, &self.collection_path(kind), query, None).await?;
        Ok(list
            .get_mut("items")
            .and_then(Value::as_array_mut)
            .map(std::mem::take)
            .unwrap_or_default())
    }

    /// Fails with status 409 if the name is taken.
    pub async fn create(&self, kind: ObjectKind, object: &Value) -> Result<Value, KubeError> {
        let query = [("fieldManager", names::MANAGER)];
        self.request(Method::POST, &self.collection_path(kind), &query, Some(object)).await
    }

    /// Creates or overwrites an object. The caller must first check that Synod owns it.
    pub async fn apply(
        &self,
        kind: ObjectKind,
        object: &Value,
        mode: WriteMode,
    ) -> Result<Value, KubeError> {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        let path = format!("{}/{name}", self.collection_path(kind));
        let mut query = vec![("fieldManager", names::MANAGER), ("force", "true")];
        query.extend((mode == WriteMode::DryRun).then_some(("dryRun", "All")));
        self.request(Method::PATCH, &path, &query, Some(object)).await
    }

    /// Deletes an object and its dependents, if it exists and still has this `uid`.
    pub async fn delete(&self, kind: ObjectKind, name: &str, uid: &str) -> Result<(), KubeError> {
        let path = format!("{}/{name}", self.collection_path(kind));
        let options = json!({"preconditions": {"uid": uid}, "propagationPolicy": "Background"});
        match self.request(Method::DELETE, &path, &[], Some(&options)).await {
            Err(error) if error.has_status(404) || error.has_status(409) => Ok(()),
            result => result.map(drop),
        }
    }
}

pub(crate) fn with_query(path: &str, query: &[(&str, &str)]) -> String {
    format!("{path}?{}", serde_urlencoded::to_string(query).unwrap_or_default())
}
