//! Pulls for a daemon, which has no terminal.

use std::time::Duration;

use anyhow::{Result, bail};
use base64::prelude::{BASE64_STANDARD, Engine};
use synod_images::ImageWriter;
use synod_oci::{Digest, ImageReference, Platform};
use synod_operation::Reporter;
use tokio::sync::oneshot;

use super::{ImagePuller, PullRequest};
use crate::credentials::Credentials;
use crate::run_blocking;

/// Pulls `digest` from the repository of `name`, without tagging it. `login` is `USER:PASSWORD`.
///
/// Cancel safety: the next pull resumes the downloads.
pub async fn pull_digest(
    store: ImageWriter,
    name: &ImageReference,
    digest: &Digest,
    login: Option<Vec<u8>>,
) -> Result<()> {
    let reference = format!("{}/{}@{digest}", name.registry(), name.repository()).parse()?;
    let request = PullRequest { reference, platform: Platform::host() };
    let login = login.map(|login| Credentials::Basic(BASE64_STANDARD.encode(login)));
    let (_caller, cancelled) = oneshot::channel::<()>();
    // The pull writes files from its task, so it gets a thread of its own.
    run_blocking(move || {
        let puller = ImagePuller { login, ..ImagePuller::new(&store, &SilentReporter) };
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            tokio::select! {
                biased;
                _ = cancelled => bail!("the pull was cancelled"),
                pulled = puller.pull(&request) => pulled.map(drop),
            }
        })
    })
    .await?
}

struct SilentReporter;

impl Reporter for SilentReporter {
    fn message(&self, _: &str) {}
    fn success(&self, _: &str) {}
    fn build_output(&self, _: &str, _: &str) {}
    fn build_failed(&self, _: &[String]) {}
    fn status(&self, _: &str) {}
    fn clear_status(&self) {}

    fn status_interval(&self) -> Duration {
        Duration::MAX
    }
}
