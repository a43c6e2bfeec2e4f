//! Caches the results of `synod why`, and runs at most one search per subject.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use synod_diagnosis::Cause;
use tokio::sync::watch;

/// For so long an answer holds while nothing changes.
const FRESH_TTL: Duration = Duration::from_secs(30);
/// For so long it is shown while the next one is looked for.
const STALE_TTL: Duration = Duration::from_secs(120);
/// Causes that take longer come with the page's next update.
const WAIT_TIMEOUT: Duration = Duration::from_millis(600);

pub(crate) type DiagnosisResult = Result<Vec<Cause>, String>;

/// The last search of each subject.
#[derive(Default)]
pub(crate) struct DiagnosisCache(Mutex<HashMap<String, DiagnosisRun>>);

#[derive(Clone)]
pub(crate) struct DiagnosisRun {
    started: Instant,
    fingerprint: String,
    result: watch::Receiver<Option<DiagnosisResult>>,
    /// What the search before it found.
    previous: Option<Vec<Cause>>,
}

impl DiagnosisCache {
    /// Returns the subject's search if it is running or still valid. Otherwise spawns `find`.
    pub(crate) fn get_or_start(
        &self,
        subject: String,
        fingerprint: String,
        diagnose: impl Future<Output = DiagnosisResult> + Send + 'static,
    ) -> DiagnosisRun {
        let mut runs = self.0.lock();
        runs.retain(|_, run| run.started.elapsed() < STALE_TTL);
        let mut previous = None;
        if let Some(last) = runs.get(&subject) {
            match &*last.result.borrow() {
                // It is waited for, so that a service which fails on and on does not heap searches up.
                None => return last.clone(),
                Some(Ok(_))
                    if last.fingerprint == fingerprint && last.started.elapsed() < FRESH_TTL =>
                {
                    return last.clone();
                }
                Some(result) => previous = result.clone().ok(),
            }
        }
        let (sender, result) = watch::channel(None);
        tokio::spawn(async move { sender.send(Some(diagnose.await)) });
        let run = DiagnosisRun { started: Instant::now(), fingerprint, result, previous };
        runs.insert(subject, run.clone());
        run
    }
}

impl DiagnosisRun {
    pub(crate) async fn wait(mut self) -> DiagnosisResult {
        match tokio::time::timeout(WAIT_TIMEOUT, self.result.wait_for(Option::is_some)).await {
            Ok(Ok(result)) => result.clone().expect("it was waited for"),
            // That nothing was wrong is not said again while something may be.
            _ => self
                .previous
                .filter(|causes| !causes.is_empty())
                .ok_or_else(|| "Synod is still looking.".to_owned()),
        }
    }
}
