//! Which app a request is about.

use axum::extract::{FromRequestParts, Path};
use http::request::Parts;
use serde::Deserialize;
use synod_keyspace::Error as Refused;
use synod_rest::{Problem, ProblemKind, check_name, path_problem};
use synod_store::{Error as StoreError, KeyspaceId};
use tokio::sync::OwnedSemaphorePermit;

use crate::state::AppApi;

/// The app that a request is about, as its token says, or its path, and the app's keyspace.
pub(crate) struct AppScope {
    pub(crate) app: String,
    pub(crate) keyspace: KeyspaceId,
    /// Whether one of the app's programs asks, and no operator.
    has_app_token: bool,
}

/// The app that a request is about, as its token says.
#[derive(Clone, Debug)]
pub(crate) struct TokenIdentity {
    pub(crate) app: String,
    /// The id of the instance that asks, if it is one.
    pub(crate) instance: Option<String>,
}

#[cfg(feature = "schema")]
impl synod_rest::openapi::OperationPart for AppScope {}

impl AppScope {
    /// Of a program of `app`.
    pub(crate) async fn for_app_token(api: &AppApi, app: &str) -> Result<Self, Problem> {
        let keyspace = api.keyspaces().get_or_create(app).await?;
        Ok(Self { app: app.to_owned(), keyspace, has_app_token: true })
    }

    /// Why the store did not do it, in words of the app.
    pub(crate) fn store_problem(&self, error: StoreError) -> Problem {
        match error {
            StoreError::Rejected(Refused::QuotaExceeded { used, quota, .. }) => {
                let app = &self.app;
                let detail = format!(
                    "app {app} keeps {used} bytes in the store, of {quota} that it may: delete keys"
                );
                Problem::new(ProblemKind::StoreFull, detail)
            }
            StoreError::Rejected(rejection) => {
                let (kind, name, number) = match &rejection {
                    Refused::FuturePosition { newest, .. } => {
                        (ProblemKind::BadQuery, "position", newest.get())
                    }
                    Refused::PositionTooOld { position } => {
                        (ProblemKind::ConditionTooOld, "position", position.get())
                    }
                    Refused::RecordExists { position } | Refused::RecordMatches { position } => {
                        (ProblemKind::ConflictingEvent, "position", position.get())
                    }
                    Refused::RecordsDropped { oldest } => {
                        (ProblemKind::EventsGone, "oldest", oldest.get())
                    }
                    Refused::StreamRevision { found, .. } => {
                        (ProblemKind::StreamChanged, "revision", found.get())
                    }
                    Refused::TooManyOps { max } => {
                        let detail = format!(
                            "one request may bring {max} events, and half as many for later; send several"
                        );
                        return Problem::new(ProblemKind::TooLarge, detail);
                    }
                    Refused::TooManyTags { max } => {
                        let detail =
                            format!("an event may have {max} tags, and its subject is one of them");
                        return Problem::new(ProblemKind::InvalidEvent, detail);
                    }
                    Refused::DuplicateKey => {
                        return Problem::new(ProblemKind::InvalidBody, rejection.to_string());
                    }
                    _ => return StoreError::Rejected(rejection).into(),
                };
                // An app has events where the store has records.
                let detail = rejection.to_string().replace("record", "event");
                Problem::new(kind, detail).with(name, number)
            }
            error => error.into(),
        }
    }

    /// Removes all that the app has published and kept. It must not run.
    pub(crate) async fn clear(&self, api: &AppApi) -> Result<(), Problem> {
        let app = &self.app;
        if self.has_app_token || api.jobs().version(app).await.is_ok() {
            let detail = format!(
                "app {app} runs, and may need its events; take it down first. Nothing was removed"
            );
            return Err(Problem::new(ProblemKind::AppRunning, detail));
        }
        Ok(api.keyspaces().reset(app).await?)
    }

    /// The right to wait. Operators have a few connections in common, and programs many.
    pub(crate) fn wait_permit(
        &self,
        api: &AppApi,
    ) -> Result<Option<OwnedSemaphorePermit>, Problem> {
        if self.has_app_token { Ok(None) } else { api.wait_permit().map(Some) }
    }
}

#[derive(Deserialize)]
struct AppPath {
    app: String,
}

impl FromRequestParts<AppApi> for AppScope {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, api: &AppApi) -> Result<Self, Problem> {
        if let Some(TokenIdentity { app, .. }) = parts.extensions.get::<TokenIdentity>() {
            return Self::for_app_token(api, app).await;
        }
        let path = Path::<AppPath>::from_request_parts(parts, api).await;
        let Path(AppPath { app }) = path.map_err(path_problem)?;
        check_name("app", &app, ProblemKind::AppNotFound)?;
        // Else a mistyped name would get a keyspace. What an app had outlives it.
        if let Err(error) = api.jobs().version(&app).await {
            if !api.keyspaces().exists(&app).await? {
                return Err(error.into());
            }
            api.keyspaces().open(&app).await?;
        }
        let keyspace = api.keyspaces().get_or_create(&app).await?;
        Ok(Self { app, keyspace, has_app_token: false })
    }
}
