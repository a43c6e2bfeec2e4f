//! Looks up a service's user, image and artifact on this node.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use synod_images::{ImageError, ImageStore, StoredImage};
use synod_oci::Digest;
use synod_placement::Job;
use synod_spec::Service;
use synod_store::BoxFuture;
use synod_sys::user::UserCredentials;

use crate::run_as::{ServiceUser, host_user};
use crate::start_check::InstanceStartError;

/// A link in the data directory of a test or rehearsal to the real image store. Only the agent
/// follows it, so that pruning in that directory cannot remove the real app's images.
pub const SHARED_IMAGES_LINK: &str = "shared-images";

/// Adds the images and artifacts of relocated services to the node's image store.
pub trait ProgramSource: Send + Sync {
    /// Protects the job's image or artifact from pruning, and returns whether it is present.
    fn reserve(&self, job: &Job) -> bool;

    /// Errors become status reasons, and the agent retries.
    fn fetch<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, std::io::Result<()>>;
}

pub(crate) struct ResolvedService {
    /// The service, with its entry point at the start of `run`, and its artifact as `dir`.
    pub(crate) service: Service,
    /// The directory of the store that has the image, and the image.
    pub(crate) image: Option<(PathBuf, StoredImage)>,
    pub(crate) run_as: Option<ServiceUser>,
}

impl ResolvedService {
    pub(crate) async fn load(data_dir: &Path, spec: &Service) -> Result<Self, InstanceStartError> {
        let run_as = match host_user(spec) {
            Some(name) => Some(ServiceUser::find(name).await?),
            None => None,
        };
        let mut service = spec.clone();
        let entrypoint = spec.container.iter().flat_map(|container| &container.entrypoint);
        service.run.splice(..0, entrypoint.flatten().cloned());
        if let Some(artifact) = &spec.artifact {
            service.dir = find(data_dir, artifact.digest.as_deref(), ImageStore::artifact)?.1;
        }
        let image =
            spec.image().map(|image| find(data_dir, image.digest.as_deref(), ImageStore::image));
        Ok(Self { service, image: image.transpose()?, run_as })
    }

    pub(crate) fn credentials(&self) -> Option<&UserCredentials> {
        self.run_as.as_ref()?.credentials()
    }

    /// Returns the image's variables, which Synod's defaults must not replace.
    pub(crate) fn image_variables(&self) -> BTreeMap<String, String> {
        let entries = self.image.iter().flat_map(|(_, image)| &image.config.env);
        let pairs = entries.filter_map(|entry| entry.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }
}

/// Reads from the node's own store, or else from the shared one.
fn find<T>(
    data_dir: &Path,
    digest: Option<&str>,
    read: fn(&ImageStore, &Digest) -> Result<T, ImageError>,
) -> Result<(PathBuf, T), InstanceStartError> {
    let digest =
        digest.and_then(|digest| digest.parse().ok()).ok_or(InstanceStartError::NoDigest)?;
    let read_from =
        |store: PathBuf| read(&ImageStore::new(store.clone()), &digest).map(|found| (store, found));
    Ok(read_from(data_dir.join("images")).or_else(|error| {
        read_from(data_dir.join(SHARED_IMAGES_LINK).read_link().or(Err(error))?)
    })?)
}
