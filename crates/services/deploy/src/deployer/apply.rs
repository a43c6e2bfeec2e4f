//! Plans and applies a manifest with its configurations and secrets.

use std::collections::BTreeMap;

use synod_config::{ConfigVersion, PreparedConfig};
use synod_controller::ChangeNote;
use synod_document::ConfigContent;
use synod_jobs::{
    AppRecord, AppState, ApplyError, ApplyParams, ApplyPlan, Jobs, PreparedApply, ValueKind,
    ValueRow,
};
use synod_placement::Bindings;
use synod_releases::{ReleaseCause, ReleaseDraft};
use synod_secrets::SecretValue;
use synod_spec::App;
use synod_store::{BoxFuture, Error as StoreError};

use super::pending::{PendingChange, foreign_owner};
use super::{Deployer, check_note, retry};
use crate::DeployError;
use crate::values::AppValues;

/// A manifest to apply, with the values that the client read for it.
#[derive(Clone, Debug)]
pub struct DeployRequest {
    pub params: ApplyParams,
    /// The content of each configuration. An absent one keeps its current version.
    pub configs: BTreeMap<String, ConfigContent>,
    /// The value of each secret with `env` or `file`. An absent one keeps its current version.
    pub secrets: BTreeMap<String, SecretValue>,
    pub note: ChangeNote,
    /// The release that this apply restores. Its configurations then take the place of `configs`,
    /// and no secret is written.
    pub rollback_to: Option<u64>,
}

impl DeployRequest {
    /// Creates a request without values and with an empty note.
    #[must_use]
    pub fn new(params: ApplyParams) -> Self {
        let (configs, secrets, note) = Default::default();
        Self { params, configs, secrets, note, rollback_to: None }
    }
}

impl Deployer {
    /// Returns the changes that [`Deployer::apply`] would make.
    pub fn plan<'a>(
        &'a self,
        jobs: &'a Jobs,
        request: &'a DeployRequest,
    ) -> BoxFuture<'a, Result<ApplyPlan, DeployError>> {
        Box::pin(async move {
            check_note(&request.note)?;
            self.check_tls_support(&request.params.app)?;
            let dry_run = Self { secrets: self.secrets.dry_run(), ..self.clone() };
            let mut pending = PendingChange::new(&dry_run, &request.note);
            Ok(pending.prepare_apply(jobs, request).await?.0.plan)
        })
    }

    /// Applies a manifest, and records a release if anything changes. `jobs` supplies the caller's
    /// environment.
    ///
    /// # Errors
    /// Fails like [`Jobs::apply`], and if a configuration or secret is missing or unusable.
    pub fn apply<'a>(
        &'a self,
        jobs: &'a Jobs,
        request: &'a DeployRequest,
    ) -> BoxFuture<'a, Result<ApplyPlan, DeployError>> {
        Box::pin(async move {
            let DeployRequest { params, note, .. } = request;
            check_note(note)?;
            self.check_tls_support(&params.app)?;
            let pending = || PendingChange::new(self, note);
            let with_release = retry(&params.app.name, || Box::pin(pending().apply(jobs, request)));
            if params.app.has_configs_or_secrets() {
                let _turn = self.queue.acquire().await;
                return with_release.await;
            }
            // Any other app needs only its jobs, so it also applies where no release can be stored.
            if !self.control.is_supported() {
                return Ok(jobs.apply(params).await?);
            }
            match with_release.await {
                Err(error) if error.is_store_limit() => {
                    let mut plan = jobs.apply(params).await?;
                    plan.notes.push(
                        "no release was recorded, because it would exceed a limit of the store"
                            .to_owned(),
                    );
                    Ok(plan)
                }
                result => result,
            }
        })
    }

    /// Certificates are stored like secrets, which etcd cannot hold.
    fn check_tls_support(&self, app: &App) -> Result<(), StoreError> {
        let route = app.routes.values().find(|route| route.tls.is_some());
        let Some(route) = route.filter(|_| !self.control.is_supported()) else { return Ok(()) };
        let feature = format!(
            "`tls`, which route {} sets; use Synod's own store instead of `--store etcd://`",
            route.name
        );
        Err(StoreError::Unsupported { feature: feature.into() })
    }
}

impl PendingChange<'_> {
    async fn apply(
        mut self,
        jobs: &Jobs,
        request: &DeployRequest,
    ) -> Result<Option<ApplyPlan>, DeployError> {
        let (prepared, bindings) = self.prepare_apply(jobs, request).await?;
        jobs.save_environments(&prepared).await?;
        self.commit_apply(request, prepared, &bindings).await
    }

    /// Returns `None` after a conflict.
    pub(super) async fn commit_apply(
        mut self,
        request: &DeployRequest,
        prepared: PreparedApply,
        bindings: &Bindings,
    ) -> Result<Option<ApplyPlan>, DeployError> {
        let failed_service = self.failed_service.clone();
        let PreparedApply { mut plan, txn, record, previous, changes_app, stable_release, .. } =
            prepared;
        self.extend(txn);
        if changes_app || plan.values.iter().any(ValueRow::is_changed) {
            let draft = ReleaseDraft {
                note: self.note,
                cause: request.rollback_to.map_or(ReleaseCause::Apply, |to| {
                    ReleaseCause::Rollback { to, failed_service }
                }),
                record: &record,
                previous: previous.as_deref(),
                bindings,
                plan: Some(&plan),
                stable_release,
            };
            plan.release = Some(self.add_release(draft).await?);
        }
        Ok(self.commit(&record.app.name).await?.then_some(plan))
    }

    pub(super) async fn prepare_apply(
        &mut self,
        jobs: &Jobs,
        request: &DeployRequest,
    ) -> Result<(PreparedApply, Bindings), DeployError> {
        let app = &request.params.app;
        let (mut rows, mut notes) = (Vec::new(), Vec::new());
        for (name, prepared) in self.prepare_configs(request).await? {
            let source = request.configs.get(name).unwrap_or(&prepared.version.content);
            rows.push(config_row(name, source, &prepared));
            notes.extend(
                prepared.overwritten.iter().map(|(part, lost)| overwrite_note(name, part, lost)),
            );
            self.add_config(&app.name, name, prepared);
        }
        if !app.configs.is_empty() {
            notes.extend(self.update_other_apps(app).await?);
        }
        let mut values = self.values(app).await?;
        rows.extend(self.add_secrets(request, &mut values).await?);
        let job_values = values.for_jobs(app).map_err(|error| mention_drift(error, &rows))?;
        let release = self.release_context(app, request.rollback_to).await?;
        let mut prepared = jobs.prepare_apply(&request.params, &job_values, &release).await?;
        // A rollback must not undo a concurrent `down`.
        let is_down = prepared.previous.as_ref().is_none_or(|old| old.state == AppState::Remove);
        if is_down && request.rollback_to.is_some() {
            return Err(ApplyError::Conflict { app: app.name.clone() }.into());
        }
        prepared.plan.values = rows;
        prepared.plan.notes.extend(notes);
        Ok((prepared, values.bindings))
    }

    async fn prepare_configs<'r>(
        &self,
        request: &'r DeployRequest,
    ) -> Result<Vec<(&'r str, PreparedConfig)>, DeployError> {
        let (configs, app, note) = (&self.deployer.configs, &request.params.app, self.note);
        let mut prepared = Vec::new();
        if request.rollback_to.is_none() {
            for (name, content) in &request.configs {
                prepared
                    .push((&**name, configs.prepare_apply(&app.name, name, content, note).await?));
            }
            return Ok(prepared);
        }
        let target = self.deployer.releases.get(&app.name, request.rollback_to).await?;
        for name in app.configs.keys().filter(|name| foreign_owner(app, name).is_none()) {
            if let Some(old) = target.summary.bindings.configs.get(name) {
                let restored = configs.prepare_restore(&app.name, name, old.version, note).await?;
                prepared.push((name, restored));
            }
        }
        Ok(prepared)
    }

    /// Passes new versions to the apps that read them with `from`. Returns a note for each app.
    async fn update_other_apps(&mut self, app: &App) -> Result<Vec<String>, DeployError> {
        let mut others = self.running_apps(&app.name).await?;
        others.remove(&app.name);
        check_chains(app, &others)?;
        self.rebind_readers(&others).await?;
        let notes = self.services.iter().map(|(app, services)| {
            format!("the new config also reaches {} of app {app}", services.join(", "))
        });
        Ok(notes.collect())
    }

    async fn add_secrets(
        &mut self,
        request: &DeployRequest,
        values: &mut AppValues,
    ) -> Result<Vec<ValueRow>, DeployError> {
        let (store, app) = (&self.deployer.secrets, &request.params.app);
        let mut rows = Vec::new();
        for (name, source) in &app.secrets {
            let version = |values: &AppValues| Some(values.bindings.secrets.get(name)?.version);
            let previous = version(values);
            if request.rollback_to.is_none() {
                let supplied = request.secrets.get(name);
                let prepared =
                    store.prepare_apply(&app.name, name, source, supplied, self.note).await?;
                values.set_secret(name, &prepared);
                self.extend(prepared.txn);
            }
            self.reveal(&app.name, name, values).await?;
            rows.extend(
                version(values)
                    .map(|version| ValueRow::new(ValueKind::Secret, name, previous, version)),
            );
        }
        Ok(rows)
    }
}

/// Refuses a `from` that names another `from`, whichever of the two `applied` declares.
fn check_chains(applied: &App, others: &BTreeMap<String, AppRecord>) -> Result<(), DeployError> {
    let others = others.values().map(|record| &record.app);
    let pairs = others.flat_map(|other| [(applied, other), (other, applied)]);
    for (reader, through) in pairs.chain([(applied, applied)]) {
        for local in reader.configs.keys() {
            if let Some((app, name)) = foreign_owner(reader, local)
                && app == through.name
                && let Some((owner, owned)) = foreign_owner(through, &name)
            {
                return Err(DeployError::Chain {
                    reader: format!("{}/{local}", reader.name),
                    through: format!("{app}/{name}"),
                    owner: format!("{owner}/{owned}"),
                });
            }
        }
    }
    Ok(())
}

fn config_row(name: &str, source: &ConfigContent, prepared: &PreparedConfig) -> ValueRow {
    let (new, old) = (&prepared.version, prepared.previous.as_ref());
    ValueRow {
        diff: old.map(|old| old.content.diff(&new.content)).unwrap_or_default(),
        drift: source.diff(&new.content),
        ..ValueRow::new(ValueKind::Config, name, old.map(|old| old.number), new.number)
    }
}

fn overwrite_note(name: &str, part: &str, lost: &ConfigVersion) -> String {
    let ConfigVersion { number, note, .. } = lost;
    let author =
        if note.author.is_empty() { String::new() } else { format!(" by {}", note.author) };
    format!(
        "config {name}: the changed source overwrites the {part} that was set in version \
         {number}{author}; `synod config history {name}` still has it"
    )
}

/// Explains why a key can be missing although the source file has it.
fn mention_drift(mut error: DeployError, rows: &[ValueRow]) -> DeployError {
    if let DeployError::Unusable { reference, reason, .. } = &mut error
        && let Some(ValueRow { name, drift, .. }) =
            rows.iter().find(|row| reference.starts_with(&format!("${{config.{}.", row.name)))
        && !drift.is_empty()
    {
        reason.push_str(&format!(
            ". The config differs from its source after `synod config`; run `synod \
             config edit {name}`, or edit the source file to apply it again"
        ));
    }
    error
}
