//! Keeps an open page current by re-rendering it and sending it when it has changed.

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

use crate::access::BrowserSession;
use crate::error::PageError;
use crate::frame::STORE_TIMEOUT;
use crate::link::PageUrl;
use crate::window::TimeWindow;

/// The refresh interval as a multiple of the render time. This keeps a page below 1% of a core.
const INTERVAL_FACTOR: u32 = 150;
const INTERVAL_MIN: Duration = Duration::from_secs(2);
const INTERVAL_MAX: Duration = Duration::from_secs(10);
const LONG_WINDOW_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// Delay between an instance change and the refresh, to batch further changes.
const DEBOUNCE: Duration = Duration::from_millis(400);

struct LivePage {
    store: Option<Arc<dyn Store>>,
    pages: Router,
    request: Parts,
    instance_watch: Option<Watch>,
    interval: Duration,
    interval_max: Duration,
    last_html: String,
}

/// Streams renderings of the page whose URL is in the `of` parameter. An instance change in `store`
/// triggers an early refresh.
pub(crate) async fn stream(
    store: Option<Arc<dyn Store>>,
    pages: Router,
    request: Request,
) -> Result<Response, PageError> {
    let (mut request, _) = request.into_parts();
    let page_uri =
        PageUrl::from_uri(&request.uri).get("of").and_then(|page_uri| page_uri.parse::<Uri>().ok());
    request.uri =
        page_uri.ok_or_else(|| PageError::bad_request("`of` must be the URL of a page."))?;
    // Refresh long windows less often, because their charts rarely gain a data point.
    let window = TimeWindow::from_url(&PageUrl::from_uri(&request.uri), now_us());
    let interval_max = Duration::from_micros(window.map_or(0, TimeWindow::step_us))
        .clamp(INTERVAL_MAX, LONG_WINDOW_INTERVAL_MAX);
    let live_page = LivePage {
        interval_max,
        store,
        pages,
        request,
        instance_watch: None,
        interval: INTERVAL_MIN,
        last_html: String::new(),
    };
    let events = futures_util::stream::unfold(live_page, |mut live_page| async {
        let page = live_page.next().await?;
        Some((Ok::<_, Infallible>(Event::default().data(page)), live_page))
    });
    Ok(Sse::new(events).keep_alive(KeepAlive::default()).into_response())
}

impl LivePage {
    /// Returns the next rendering that differs from the last, or `None` once the session has ended.
    async fn next(&mut self) -> Option<String> {
        loop {
            self.wait().await;
            self.request.extensions.get::<BrowserSession>().filter(|session| session.is_valid())?;
            let started = Instant::now();
            let (page, has_waited) = self.render().await?;
            let cost = if has_waited { Duration::ZERO } else { started.elapsed() };
            self.interval = (cost * INTERVAL_FACTOR).clamp(INTERVAL_MIN, self.interval_max);
            if page != self.last_html {
                self.last_html.clone_from(&page);
                return Some(page);
            }
        }
    }

    async fn wait(&mut self) {
        if let Some(store) = self.store.as_ref().filter(|_| self.instance_watch.is_none()) {
            let request =
                WatchRequest { keyspace: SYNOD, range: KeyRange::prefix(STATUS), from: None };
            let opened = timeout(STORE_TIMEOUT, store.watch(request)).await;
            self.instance_watch = opened.ok().and_then(Result::ok);
        }
        if timeout(self.interval, wait_for_change(&mut self.instance_watch)).await.is_ok() {
            // Drain further changes, which the next rendering includes anyway.
            let _ = timeout(DEBOUNCE, async {
                loop {
                    wait_for_change(&mut self.instance_watch).await;
                }
            })
            .await;
            // Instances may change constantly. Sleeping for ten render times then keeps the page at
            // about 10% of a core.
            sleep(self.interval / INTERVAL_FACTOR * 10).await;
        }
    }

    /// Returns the HTML, and whether the render time was spent waiting for an unavailable
    /// dependency.
    async fn render(&self) -> Option<(String, bool)> {
        let mut request = Request::new(Body::empty());
        *request.uri_mut() = self.request.uri.clone();
        *request.headers_mut() = self.request.headers.clone();
        request.extensions_mut().insert(self.request.extensions.get::<BrowserSession>()?.clone());
        let Ok(response) = TowerToHyperService::new(self.pages.clone()).call(request).await;
        let has_waited = response.headers().contains_key(RETRY_AFTER);
        let page = to_bytes(response.into_body(), usize::MAX).await.ok()?;
        // Server-sent events cannot carry `\r`, and HTML parsers normalize it the same way.
        Some((String::from_utf8_lossy(&page).replace("\r\n", "\n").replace('\r', "\n"), has_waited))
    }
}

/// Completes when the watch has events. Clears `watch` if it fails.
async fn wait_for_change(watch: &mut Option<Watch>) {
    while let Some(open) = watch {
        match open.next().await {
            Ok(batch) if batch.events.is_empty() => {}
            Ok(_) => return,
            Err(_) => *watch = None,
        }
    }
    pending::<()>().await;
}
