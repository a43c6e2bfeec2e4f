//! Caches the results of `synod why`, and runs at most one search per subject.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use synod_diagnosis::Cause;
use tokio::sync::watch;

/// For so long an answer holds while nothing changes.
const HOLDS: Duration = Duration::from_secs(30);
/// For so long it is shown while the next one is looked for.
const KEPT: Duration = Duration::from_secs(120);
/// Causes that take longer come with the page's next update.
const WITHIN: Duration = Duration::from_millis(600);

pub(crate) type Found = Result<Vec<Cause>, String>;

/// The last search of each subject.
#[derive(Default)]
pub(crate) struct Searches(Mutex<HashMap<String, Search>>);

#[derive(Clone)]
pub(crate) struct Search {
    began: Instant,
    standing: String,
    found: watch::Receiver<Option<Found>>,
    /// What the search before it found.
    before: Option<Vec<Cause>>,
}

impl Searches {
    /// Returns the subject's search if it is running or still valid. Otherwise spawns `find`.
    pub(crate) fn get_or_start(
        &self,
        subject: String,
        standing: String,
        find: impl Future<Output = Found> + Send + 'static,
    ) -> Search {
        let mut searches = self.0.lock();
        searches.retain(|_, search| search.began.elapsed() < KEPT);
        let mut before = None;
        if let Some(last) = searches.get(&subject) {
            match &*last.found.borrow() {
                // It is waited for, so that a service which fails on and on does not heap searches up.
                None => return last.clone(),
                Some(Ok(_)) if last.standing == standing && last.began.elapsed() < HOLDS => {
                    return last.clone();
                }
                Some(found) => before = found.clone().ok(),
            }
        }
        let (sender, found) = watch::channel(None);
        tokio::spawn(async move { sender.send(Some(find.await)) });
        let search = Search { began: Instant::now(), standing, found, before };
        searches.insert(subject, search.clone());
        search
    }
}

impl Search {
    pub(crate) async fn wait(mut self) -> Found {
        match tokio::time::timeout(WITHIN, self.found.wait_for(Option::is_some)).await {
            Ok(Ok(found)) => found.clone().expect("it was waited for"),
            // That nothing was wrong is not said again while something may be.
            _ => self
                .before
                .filter(|causes| !causes.is_empty())
                .ok_or_else(|| "Synod is still looking.".to_owned()),
        }
    }
}
