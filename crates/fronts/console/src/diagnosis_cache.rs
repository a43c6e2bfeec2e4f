//! Caches the results of `synod why`, and runs at most one diagnosis per subject, which is an app
//! or a trace.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use synod_diagnosis::Cause;
use tokio::sync::watch;

/// A result is reused for this long if the fingerprint is unchanged.
const FRESH_TTL: Duration = Duration::from_secs(30);
/// A result up to this age is shown while the next diagnosis runs.
const STALE_TTL: Duration = Duration::from_secs(120);
/// The time that a page waits for a diagnosis. A slower result appears with the page's next update.
const WAIT_TIMEOUT: Duration = Duration::from_millis(600);

pub(crate) type DiagnosisResult = Result<Vec<Cause>, String>;

/// The latest run for each subject.
#[derive(Default)]
pub(crate) struct DiagnosisCache(Mutex<HashMap<String, DiagnosisRun>>);

#[derive(Clone)]
pub(crate) struct DiagnosisRun {
    started: Instant,
    fingerprint: String,
    result: watch::Receiver<Option<DiagnosisResult>>,
    /// The causes that the previous run found.
    previous: Option<Vec<Cause>>,
}

impl DiagnosisCache {
    /// Returns the subject's run if it is in progress or still fresh. Otherwise spawns `diagnose`.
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
                // Share the run in progress, so that a crash-looping service does not pile up runs.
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
            Ok(Ok(result)) => result.clone().expect("result is set"),
            // Never repeat a stale "no problems" result, because there may be one now.
            _ => self
                .previous
                .filter(|causes| !causes.is_empty())
                .ok_or_else(|| "The diagnosis is still running.".to_owned()),
        }
    }
}
