//! Makes an app's images available to Kubernetes.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result};
use synod_images::{ImageStore, ImageWriter};
use synod_k8s::Installation;
use synod_oci::Digest;
use synod_oci::bundle::ImageUser;
use synod_operation::Reporter;
use synod_pull::PushRequest;
use synod_spec::{App, ImageSource, Service};

/// The repository of an app. Its images share it, so that a common layer is uploaded once.
pub(super) struct AppRepository {
    name: String,
    /// The archive or layout of each service whose image is not a reference.
    sources: BTreeMap<String, PathBuf>,
}

impl AppRepository {
    pub(super) fn new(
        installation: &Installation,
        app: &str,
        sources: BTreeMap<String, PathBuf>,
    ) -> Result<Self, String> {
        if let (None, Some(service)) = (&installation.registry, sources.keys().next()) {
            return Err(format!(
                "service.{service}: its image must be pushed, but the installation has no \
                 registry; run `synod kube install --registry HOST/PATH`"
            ));
        }
        let registry = installation.registry.as_deref().unwrap_or_default().trim_end_matches('/');
        Ok(Self { name: format!("{registry}/{app}"), sources })
    }

    fn local_images(&self, app: &App) -> BTreeMap<Digest, &PathBuf> {
        let sources = self.sources.iter();
        sources.filter_map(|(name, path)| Some((digest(app.services.get(name)?)?, path))).collect()
    }

    /// Points local images at the repository, including those that are named by a `build.tag`.
    pub(super) fn rename_images(&self, app: &mut App) {
        let local = self.local_images(app);
        for (name, service) in &mut app.services {
            let is_local = self.sources.contains_key(name)
                || digest(service).is_some_and(|digest| local.contains_key(&digest));
            if let Some(image) = service.image_mut().filter(|_| is_local) {
                image.source = ImageSource::Reference(self.name.clone());
            }
        }
    }

    pub(super) async fn push(
        &self,
        app: &App,
        store: &ImageWriter,
        reporter: &dyn Reporter,
    ) -> Result<()> {
        for (digest, source) in self.local_images(app) {
            let (source, repository) = (source.clone(), self.name.clone());
            let request = PushRequest { source, digest, repository };
            synod_pull::push(store, &request, reporter).await.context("nothing was changed")?;
        }
        Ok(())
    }
}

fn digest(service: &Service) -> Option<Digest> {
    service.image()?.digest.as_ref()?.parse().ok()
}

/// Replaces the manifest's or the image's user with `UID:GID`. Kubernetes accepts only numbers.
pub(super) fn resolve_user(service: &mut Service, store: &ImageStore) -> Result<(), String> {
    let Some(image) = digest(service).and_then(|digest| store.image(&digest).ok()) else {
        // A plan does not pull or build.
        return Ok(());
    };
    let Some(name) = service.user.as_deref().or(image.config.user.as_deref()) else {
        return Ok(());
    };
    let resolve = || {
        let read = |path| store.read_text(&image, path);
        ImageUser::resolve(name, &read("etc/passwd")?, &read("etc/group")?)
            .map_err(anyhow::Error::msg)
    };
    let user = resolve().map_err(|error| format!("service.{}.user: {error}", service.name))?;
    if user.uid != 0 || service.user.is_some() {
        service.user = Some(format!("{}:{}", user.uid, user.gid));
    }
    Ok(())
}
