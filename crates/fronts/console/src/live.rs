//! Keeps an open page current: renders it again, and sends it when it differs.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use http::Uri;
use http::header::RETRY_AFTER;
use http::request::Parts;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use synod_jobs::keys::STATUS;
use synod_store::{KeyRange, SYNOD, Store, Watch, WatchRequest};
use synod_sys::clock::now_us;
use tokio::time::{Instant, sleep, timeout};

use crate::access::Session;
use crate::frame::STORE_WITHIN;
use crate::link::Link;
use crate::trouble::Trouble;
use crate::window::Window;

/// A page waits so many times as long as it took to render, which keeps it below a hundredth of a core.
const PAUSES_PER_RENDERING: u32 = 150;
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(10);
const PAUSE_OF_DAYS_MAX: Duration = Duration::from_secs(60);

/// When an instance changes, the page follows after this time, in which more may change.
const SETTLING: Duration = Duration::from_millis(400);

struct Open {
    store: Option<Arc<dyn Store>>,
    pages: Router,
    request: Parts,
    instances: Option<Watch>,
    pause: Duration,
    pause_max: Duration,
    last: String,
}

/// The page at the address in `of`, again and again. It follows at once when an instance in `store` changes.
pub(crate) async fn stream(
    store: Option<Arc<dyn Store>>,
    pages: Router,
    request: Request,
) -> Result<Response, Trouble> {
    let (mut request, _) = request.into_parts();
    let of = Link::of(&request.uri).get("of").and_then(|of| of.parse::<Uri>().ok());
    request.uri = of.ok_or_else(|| Trouble::bad("`of` is the address of a page."))?;
    // A chart of days gets a new step seldom.
    let window = Window::of(&Link::of(&request.uri), now_us());
    let pause_max = Duration::from_micros(window.map_or(0, Window::step_us))
        .clamp(PAUSE_MAX, PAUSE_OF_DAYS_MAX);
    let open = Open {
        pause_max,
        store,
        pages,
        request,
        instances: None,
        pause: PAUSE_MIN,
        last: String::new(),
    };
    let events = futures_util::stream::unfold(open, |mut open| async {
        let page = open.next().await?;
        Some((Ok::<_, Infallible>(Event::default().data(page)), open))
    });
    Ok(Sse::new(events).keep_alive(KeepAlive::default()).into_response())
}

impl Open {
    /// The next page that differs; `None` when the session has ended.
    async fn next(&mut self) -> Option<String> {
        loop {
            self.wait().await;
            self.request.extensions.get::<Session>().filter(|session| session.holds())?;
            let began = Instant::now();
            let (page, has_waited) = self.render().await?;
            let cost = if has_waited { Duration::ZERO } else { began.elapsed() };
            self.pause = (cost * PAUSES_PER_RENDERING).clamp(PAUSE_MIN, self.pause_max);
            if page != self.last {
                self.last.clone_from(&page);
                return Some(page);
            }
        }
    }

    async fn wait(&mut self) {
        if let Some(store) = self.store.as_ref().filter(|_| self.instances.is_none()) {
            let request =
                WatchRequest { keyspace: SYNOD, range: KeyRange::prefix(STATUS), from: None };
            let opened = timeout(STORE_WITHIN, store.watch(request)).await;
            self.instances = opened.ok().and_then(Result::ok);
        }
        if timeout(self.pause, changed(&mut self.instances)).await.is_ok() {
            // What has changed meanwhile is on the next page too.
            let _ = timeout(SETTLING, async {
                loop {
                    changed(&mut self.instances).await;
                }
            })
            .await;
            // Instances may change without end. A rest of ten renderings keeps the page to a tenth of a core then.
            sleep(self.pause / PAUSES_PER_RENDERING * 10).await;
        }
    }

    /// The page, and whether its time went into waiting for something that is away.
    async fn render(&self) -> Option<(String, bool)> {
        let mut request = Request::new(Body::empty());
        *request.uri_mut() = self.request.uri.clone();
        *request.headers_mut() = self.request.headers.clone();
        request.extensions_mut().insert(self.request.extensions.get::<Session>()?.clone());
        let Ok(answer) = TowerToHyperService::new(self.pages.clone()).call(request).await;
        let has_waited = answer.headers().contains_key(RETRY_AFTER);
        let page = to_bytes(answer.into_body(), usize::MAX).await.ok()?;
        // A parser of HTML does the same, and an event can't have them.
        Some((String::from_utf8_lossy(&page).replace("\r\n", "\n").replace('\r', "\n"), has_waited))
    }
}

/// Completes when a watch has events. One that has ended is taken away.
async fn changed(watch: &mut Option<Watch>) {
    while let Some(open) = watch {
        match open.next().await {
            Ok(batch) if batch.events.is_empty() => {}
            Ok(_) => return,
            Err(_) => *watch = None,
        }
    }
    pending::<()>().await;
}
