//! What `synod why` says. It reads the logs of every service, so its answers are remembered for a while, and no page
//! waits long for one.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use synod_cause::Cause;
use synod_telemetry::TraceId;
use tokio::sync::watch;

use crate::console::Why;

const KEPT: Duration = Duration::from_secs(30);
/// Causes that take longer come with the page's next update.
const WITHIN: Duration = Duration::from_millis(600);

type Found = Result<Vec<Cause>, String>;

pub(crate) struct Causes {
    why: Why,
    /// By what they are about.
    searches: Mutex<HashMap<String, Search>>,
}

#[derive(Clone)]
struct Search {
    began: Instant,
    standing: String,
    found: watch::Receiver<Option<Found>>,
}

impl Causes {
    pub(crate) fn new(why: Why) -> Self {
        Self { why, searches: Mutex::default() }
    }

    /// Those of all apps, for the page of one. They are looked for anew when `standing` is not what it was.
    pub(crate) async fn of_all(&self, app: &str, standing: String) -> Found {
        self.wait(app.to_owned(), None, standing).await
    }

    pub(crate) async fn of_trace(&self, trace: TraceId, spans: usize) -> Found {
        self.wait(format!("/{trace}"), Some(trace), spans.to_string()).await
    }

    async fn wait(&self, about: String, trace: Option<TraceId>, standing: String) -> Found {
        let mut found = self.search(about, trace, standing);
        match tokio::time::timeout(WITHIN, found.wait_for(Option::is_some)).await {
            Ok(Ok(found)) => found.clone().expect("it was waited for"),
            _ => Err("Synod is still looking.".to_owned()),
        }
    }

    fn search(
        &self,
        about: String,
        trace: Option<TraceId>,
        standing: String,
    ) -> watch::Receiver<Option<Found>> {
        let mut searches = self.searches.lock();
        searches.retain(|_, search| search.began.elapsed() < KEPT);
        // One that still goes on is waited for, so that a service which fails on and on does not heap them up.
        let holds = |search: &&Search| {
            search
                .found
                .borrow()
                .as_ref()
                .is_none_or(|found| found.is_ok() && search.standing == standing)
        };
        if let Some(search) = searches.get(&about).filter(holds) {
            return search.found.clone();
        }
        let ((tell, found), why) = (watch::channel(None), Arc::clone(&self.why));
        tokio::spawn(async move { tell.send(Some(why(trace).await)) });
        searches.insert(about, Search { began: Instant::now(), standing, found: found.clone() });
        found
    }
}
