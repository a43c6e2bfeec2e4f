//! Determines the app to which a request applies.

use axum::extract::{FromRequestParts, Path};
use http::request::Parts;
use serde::Deserialize;
use synod_keyspace::Error as KeyspaceError;
use synod_rest::{Problem, ProblemKind, check_name, path_problem};
use synod_store::{Error as StoreError, KeyspaceId};
use tokio::sync::OwnedSemaphorePermit;

use crate::state::AppApi;

/// The app of a request, from its token or path, and the app's keyspace.
pub(crate) struct AppScope {
    pub(crate) app: String,
    pub(crate) keyspace: KeyspaceId,
    /// Whether the caller is one of the app's processes rather than an operator.
    has_app_token: bool,
}

/// The caller that a request's token identifies.
#[derive(Clone, Debug)]
pub(crate) struct TokenIdentity {
    pub(crate) app: String,
    /// The id of the calling instance, if the caller is one.
    pub(crate) instance: Option<String>,
}

#[cfg(feature = "schema")]
impl synod_rest::openapi::OperationPart for AppScope {}

impl AppScope {
    /// Returns the scope of a request that has a token of `app`.
    pub(crate) async fn for_app_token(api: &AppApi, app: &str) -> Result<Self, Problem> {
        let keyspace = api.keyspaces().get_or_create(app).await?;
        Ok(Self { app: app.to_owned(), keyspace, has_app_token: true })
    }

    /// Converts a store error into a problem, in terms of the app and its events.
    pub(crate) fn store_problem(&self, error: StoreError) -> Problem {
        match error {
            StoreError::Rejected(KeyspaceError::QuotaExceeded { used, quota, .. }) => {
                let app = &self.app;
                let detail =
                    format!("app {app} uses {used} bytes of its quota of {quota}: delete keys");
                Problem::new(ProblemKind::StoreFull, detail)
            }
            StoreError::Rejected(rejection) => {
                let (kind, name, number) = match &rejection {
                    KeyspaceError::FuturePosition { newest, .. } => {
                        (ProblemKind::BadQuery, "position", newest.get())
                    }
                    KeyspaceError::PositionTooOld { position } => {
                        (ProblemKind::ConditionTooOld, "position", position.get())
                    }
                    KeyspaceError::RecordExists { position }
                    | KeyspaceError::AppendConflict { position } => {
                        (ProblemKind::ConflictingEvent, "position", position.get())
                    }
                    KeyspaceError::RecordsDropped { oldest } => {
                        (ProblemKind::EventsGone, "oldest", oldest.get())
                    }
                    KeyspaceError::StreamRevisionMismatch { found, .. } => {
                        (ProblemKind::StreamChanged, "revision", found.get())
                    }
                    KeyspaceError::TooManyOps { max } => {
                        let detail = format!(
                            "a request may contain at most {max} events, or half as many delayed \
                             events; split it"
                        );
                        return Problem::new(ProblemKind::TooLarge, detail);
                    }
                    KeyspaceError::TooManyTags { max } => {
                        let detail =
                            format!("an event may have at most {max} tags, including its subject");
                        return Problem::new(ProblemKind::InvalidEvent, detail);
                    }
                    KeyspaceError::DuplicateKey => {
                        return Problem::new(ProblemKind::InvalidBody, rejection.to_string());
                    }
                    _ => return StoreError::Rejected(rejection).into(),
                };
                // The store's records are called events in this API.
                let detail = rejection.to_string().replace("record", "event");
                Problem::new(kind, detail).with(name, number)
            }
            error => error.into(),
        }
    }

    /// Deletes all events and keys of the app. Fails unless the app is down.
    pub(crate) async fn clear(&self, api: &AppApi) -> Result<(), Problem> {
        let app = &self.app;
        if self.has_app_token || api.jobs().app_revision(app).await.is_ok() {
            let detail = format!(
                "app {app} is running and may need its events; take it down first. Nothing was \
                 removed"
            );
            return Err(Problem::new(ProblemKind::AppRunning, detail));
        }
        Ok(api.keyspaces().reset(app).await?)
    }

    /// Acquires a permit for a stream or blocking query. Only operators share the limit; an app's
    /// own processes need no permit.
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
        // Check that the app exists, or a mistyped name would create a keyspace. An app that is
        // down still has its keyspace.
        if let Err(error) = api.jobs().app_revision(&app).await {
            if !api.keyspaces().exists(&app).await? {
                return Err(error.into());
            }
            api.keyspaces().open(&app).await?;
        }
        let keyspace = api.keyspaces().get_or_create(&app).await?;
        Ok(Self { app, keyspace, has_app_token: false })
    }
}
