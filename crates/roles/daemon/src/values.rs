//! Gives the agent the configurations and secrets in the store.

use std::io;
use std::path::PathBuf;

use axum::Router;
use axum::extract::State;
use axum::routing::post;
use serde::Deserialize;
use serde_json::{Value, json};
use synod_agent::{ValueSource, restore_values};
use synod_deploy::Deployer;
use synod_document::ConfigContent;
use synod_placement::ConfigBinding;
use synod_rest::{Json, Problem, ProblemKind, QueryParams, ServiceName};
use synod_store::BoxFuture;

#[derive(Clone)]
pub(crate) struct StoredValues(pub(crate) Deployer);

impl ValueSource for StoredValues {
    fn config<'a>(
        &'a self,
        binding: &'a ConfigBinding,
    ) -> BoxFuture<'a, io::Result<ConfigContent>> {
        Box::pin(async move {
            let ConfigBinding { app, name, version } = binding;
            Ok(self.0.configs().get(app, name, Some(*version)).await.map_err(flatten)?.content)
        })
    }

    fn secret<'a>(
        &'a self,
        app: &'a str,
        name: &'a str,
        version: u64,
    ) -> BoxFuture<'a, io::Result<Vec<u8>>> {
        Box::pin(async move {
            let value = self.0.secrets().reveal(app, name, version).await.map_err(flatten)?;
            Ok(value.as_bytes().to_vec())
        })
    }
}

impl StoredValues {
    /// Returns the route that `synod env` and `synod exec` call for an instance that has ended. The
    /// values go to the instance's private directory, and are not in the response.
    pub(crate) fn routes(self, data_dir: PathBuf) -> Router {
        Router::new()
            .route("/v1/apps/{app}/services/{service}/restore-values", post(restore))
            .with_state((self, data_dir))
    }
}

#[derive(Deserialize)]
struct RestoreParams {
    instance: Option<String>,
}

async fn restore(
    State((values, data_dir)): State<(StoredValues, PathBuf)>,
    ServiceName { app, service }: ServiceName,
    QueryParams(RestoreParams { instance }): QueryParams<RestoreParams>,
) -> Result<Json<Value>, Problem> {
    let restored = async {
        let (secrets, _) = values.0.secrets().bindings(&app).await.map_err(flatten)?;
        restore_values(&values, secrets, &data_dir, &app, &service, instance.as_deref()).await
    };
    restored.await.map(|()| Json(json!({}))).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => Problem::new(
            ProblemKind::ServiceNotFound,
            format!("this node has no record of that start of {app}/{service}"),
        ),
        _ => Problem::new(ProblemKind::Internal, error.to_string()),
    })
}

/// Puts an error's causes into its text, which is all that a status shows.
fn flatten(error: impl Into<anyhow::Error>) -> io::Error {
    io::Error::other(format!("{:#}", error.into()))
}
