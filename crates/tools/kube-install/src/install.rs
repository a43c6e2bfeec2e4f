//! Creates or upgrades an installation.

use std::time::Duration;

use anyhow::{Context, Result};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use http::Method;
use serde_json::{Value, json};
use synod_k8s::ObjectKind;
use synod_k8s::names::{self, CLUSTER_SECRET, SERVERS};
use synod_kube::{KubeClient, KubeError, WriteMode};
use synod_operation::{Failure, FailureKind, Reporter};

use crate::objects::{METRICS_GROUP, is_owned, metadata, object, render};
use crate::pods::DATA_VOLUME;
use crate::rollout;
use crate::settings::{InstallSettings, SETTINGS, SETTINGS_KEY};

pub struct Installer<'a> {
    pub kube: &'a KubeClient,
    pub reporter: &'a dyn Reporter,
    /// The longest wait for the servers, and again for the gateways.
    pub timeout: Duration,
    /// Whether server 0 waits for a backup instead of creating a cluster.
    pub is_restore: bool,
}

impl Installer<'_> {
    /// Returns the settings of the previous run.
    pub async fn saved_settings(&self) -> Result<Option<InstallSettings>> {
        let saved = self.get_owned(ObjectKind::ConfigMap, SETTINGS).await?;
        let parse = |saved: Value| {
            serde_json::from_str(saved["data"][SETTINGS_KEY].as_str().unwrap_or_default())
        };
        saved
            .map(parse)
            .transpose()
            .with_context(|| format!("cannot read the ConfigMap {SETTINGS}"))
    }

    /// Checks all objects before it changes one, and waits for the Pods.
    pub async fn install(&self, settings: &InstallSettings) -> Result<()> {
        self.check_volumes(settings).await?;
        self.check_mesh(settings).await?;
        self.create_namespace().await?;
        let mut objects = render(settings);
        for (kind, object) in &mut objects {
            self.prepare(*kind, object).await.with_context(|| {
                format!("cannot apply {kind} {}, so nothing was changed", metadata(object, "name"))
            })?;
        }
        let secret_version = self.save_secrets(settings).await?;
        if self.is_restore {
            let (kind, secret) = object(ObjectKind::Secret, CLUSTER_SECRET, json!({}));
            self.kube.apply(kind, &secret, WriteMode::Persist).await?;
            self.reporter.message(&format!(
                "once its Pod runs, send the backup from another terminal: `kubectl -n {} exec -i \
                 {SERVERS}-0 -- synod snapshot restore - < FILE`",
                self.kube.namespace()
            ));
        }
        for (kind, mut object) in objects {
            if let (ObjectKind::StatefulSet, Some(version)) = (kind, &secret_version) {
                object["spec"]["template"]["metadata"]["annotations"]["synod/settings"] =
                    version.as_str().into();
            }
            let name = metadata(&object, "name");
            let applied = self.kube.apply(kind, &object, WriteMode::Persist).await;
            applied
                .with_context(|| format!("failed to apply {kind} {name}; run the command again"))?;
            if matches!(kind, ObjectKind::StatefulSet | ObjectKind::Deployment) {
                rollout::wait(self.kube, kind, name, self.timeout, self.reporter).await?;
            }
        }
        Ok(())
    }

    async fn check_volumes(&self, settings: &InstallSettings) -> Result<()> {
        let has_cluster = self.get_owned(ObjectKind::Secret, CLUSTER_SECRET).await?.is_some();
        let mut has_claims = false;
        for ordinal in 0..3 {
            let name = format!("{DATA_VOLUME}-{SERVERS}-{ordinal}");
            has_claims |= self.get_owned(ObjectKind::PersistentVolumeClaim, &name).await?.is_some();
        }
        let message = match (has_cluster, has_claims, self.is_restore) {
            (_, true, true) => {
                "--restore needs new volumes; omit it to continue an earlier restore, \
                or run `synod \
                kube uninstall` and delete the servers' claims"
                    .to_owned()
            }
            (true, false, false) => format!(
                "the servers' volume claims are gone; add --restore to restore a backup, or delete \
                 the Secret {CLUSTER_SECRET} to start with an empty store"
            ),
            (true, true, false) => {
                let old = self.saved_settings().await?;
                return Ok(old.map_or(Ok(()), |old| settings.check_change(&old))?);
            }
            _ => return Ok(()),
        };
        Err(Failure::new(FailureKind::Conflict, message).into())
    }

    /// Fails if the cluster lacks the mesh, or if apps still have the objects of another.
    async fn check_mesh(&self, settings: &InstallSettings) -> Result<()> {
        let conflict = |message: String| Err(Failure::new(FailureKind::Conflict, message).into());
        let new = settings.installation.mesh;
        let old = self.saved_settings().await?.and_then(|old| old.installation.mesh);
        if let Some(old) = old.filter(|old| Some(*old) != new) {
            let kind = if old.has_sidecars() {
                ObjectKind::ServiceAccount
            } else {
                ObjectKind::NetworkPolicy
            };
            let objects = self.kube.list(kind, &[("labelSelector", names::APP_LABEL)]).await?;
            let mut apps = objects.iter().map(|it| &it["metadata"]["labels"][names::APP_LABEL]);
            if let Some(app) = apps.find_map(Value::as_str) {
                return conflict(format!(
                    "--mesh cannot change while app {app} uses {}; deploy it with mesh = false first",
                    old.name()
                ));
            }
        }
        let Some(provider) = new else { return Ok(()) };
        for kind in provider.kinds().iter().filter(|kind| !kind.group().is_empty()) {
            let version = kind.api_version();
            let found =
                self.kube.request(Method::GET, &format!("/apis/{version}"), &[], None).await;
            if found.is_err_and(|error| error.has_status(404)) {
                return conflict(format!(
                    "the cluster does not serve {version}; install or upgrade {}, or choose another --mesh",
                    provider.name()
                ));
            }
        }
        Ok(())
    }

    async fn create_namespace(&self) -> Result<()> {
        let (collection, name) = ("/api/v1/namespaces", self.kube.namespace());
        let found =
            self.kube.request(Method::GET, &format!("{collection}/{name}"), &[], None).await;
        if found.is_err_and(|error| error.has_status(404)) {
            let namespace = json!({"metadata": {"name": name}});
            self.kube.request(Method::POST, collection, &[], Some(&namespace)).await?;
            self.reporter.message(&format!("created the namespace {name}"));
        }
        Ok(())
    }

    /// Adapts `object` to the namespace, and fails if applying it would.
    async fn prepare(&self, kind: ObjectKind, object: &mut Value) -> Result<()> {
        let existing = self.get_owned(kind, metadata(object, "name")).await?;
        if let (ObjectKind::StatefulSet, Some(existing)) = (kind, existing) {
            // Kubernetes does not let this field change.
            object["spec"]["volumeClaimTemplates"] =
                existing["spec"]["volumeClaimTemplates"].clone();
        }
        match (kind, self.kube.apply(kind, object, WriteMode::DryRun).await) {
            // Users can grant only their own rights, and have this one only with a metrics server.
            (ObjectKind::Role, Err(KubeError::Status { code: 403, .. })) => {
                if let Some(rules) = object["rules"].as_array_mut() {
                    rules.retain(|rule| rule["apiGroups"][0] != METRICS_GROUP);
                }
                self.kube.apply(kind, object, WriteMode::DryRun).await?;
                self.reporter.message("warning: you may not read Pods' metrics, so `synod top` will lack CPU and memory");
                Ok(())
            }
            // The Role does not exist yet.
            (ObjectKind::RoleBinding, Err(KubeError::Status { code: 404, .. })) => Ok(()),
            (_, result) => Ok(result.map(drop)?),
        }
    }

    /// Returns the Secret's version, if it exists. The user may have created it for `--print`.
    async fn save_secrets(&self, settings: &InstallSettings) -> Result<Option<String>> {
        let kind = ObjectKind::Secret;
        let secret = if settings.secrets.is_empty() {
            self.kube.get(kind, SETTINGS).await?
        } else {
            let mut data = self.get_owned(kind, SETTINGS).await?.unwrap_or_default()["data"].take();
            for (name, value) in &settings.secrets {
                data[name] = BASE64_STANDARD.encode(value).into();
            }
            let (_, secret) = object(kind, SETTINGS, json!({"data": data}));
            Some(self.kube.apply(kind, &secret, WriteMode::Persist).await?)
        };
        Ok(secret.map(|secret| metadata(&secret, "resourceVersion").to_owned()))
    }

    async fn get_owned(&self, kind: ObjectKind, name: &str) -> Result<Option<Value>> {
        let object = self.kube.get(kind, name).await?;
        if object.as_ref().is_none_or(is_owned) {
            return Ok(object);
        }
        let message = format!(
            "the existing {kind} {name} is not Synod's (it lacks the label {} or {}); choose \
             another --namespace",
            names::MANAGED_BY_LABEL,
            names::COMPONENT_LABEL
        );
        Err(Failure::new(FailureKind::Conflict, message).into())
    }
}
