//! The context that all pages share: the user, the selected app and time window, and navigation.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

use askama::Template;
use axum::response::{Html, IntoResponse, Response};
use http::request::Parts;
use synod_api::{ConsoleRole, ConsoleUser, MissingNodes};
use synod_jobs::AppOverview;
use synod_sys::clock::now_us;

use crate::access::{BrowserSession, theme};
use crate::console::Console;
use crate::display::{LocalTime, Quantity, StatusLabel};
use crate::error::PageError;
use crate::html;
use crate::link::PageUrl;
use crate::section::{MenuSection, SECTIONS};
use crate::window::{MINUTE_US, RANGES, TimeWindow};

/// The time after which a page reports the store as unavailable. The logs, traces and store pages
/// still work then.
pub(crate) const STORE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) type PageResult = Result<Html<String>, PageError>;

#[derive(Clone)]
pub(crate) struct PageFrame {
    /// The selected app; empty if there is none.
    pub(crate) app: String,
    /// The apps that are up.
    pub(crate) running: Vec<AppOverview>,
    /// The running apps, and stopped apps that still have logs.
    pub(crate) apps: BTreeSet<String>,
    /// Set if the running apps could not be read from the store.
    pub(crate) store_error: Option<String>,
    pub(crate) is_cluster: bool,
    pub(crate) missing_nodes: MissingNodes,
    pub(crate) window: TimeWindow,
    pub(crate) user: ConsoleUser,
    pub(crate) theme: &'static str,
    /// Whether the page is rendered again while it is open.
    pub(crate) is_live: bool,
    url: PageUrl,
}

/// An error page with the menu, for a user who is signed in.
#[derive(Template)]
#[template(path = "trouble.html")]
struct ErrorPage<'a> {
    frame: &'a PageFrame,
    error: &'a PageError,
}

impl PageFrame {
    /// Builds the frame for a request. Also returns an error if the URL's parameters are invalid.
    pub(crate) async fn from_request(
        console: &Console,
        request: &Parts,
    ) -> (Self, Option<PageError>) {
        let url = PageUrl::from_uri(&request.uri);
        let (running, store_error) =
            match tokio::time::timeout(STORE_TIMEOUT, console.jobs.apps()).await {
                Ok(Ok(running)) => (running, None),
                Ok(Err(error)) => (Vec::new(), Some(error.to_string())),
                Err(_) => (Vec::new(), Some("timed out after one second".to_owned())),
            };
        let (apps_with_logs, missing_nodes) = apps_with_logs(console).await;
        let apps: BTreeSet<_> =
            running.iter().map(|overview| overview.app.clone()).chain(apps_with_logs).collect();
        // App names become paths, so only known apps are accepted.
        let requested = url.get("app");
        let unknown = requested.filter(|app| !apps.contains(*app));
        let error =
            unknown.map(|app| PageError::not_found(format!("There is no app `{app}` here.")));
        let default_app = running
            .iter()
            .min_by_key(|overview| failing_service_count(overview) == 0)
            .map(|overview| &overview.app);
        let app = requested.and_then(|app| apps.get(app)).or(default_app).or(apps.first());
        let (window, error) = match TimeWindow::from_url(&url, now_us()) {
            Ok(window) => (window, error),
            Err(invalid) => (
                TimeWindow::from_url(&PageUrl::default(), now_us())
                    .expect("the default window is valid"),
                Some(invalid),
            ),
        };
        let session = request.extensions.get::<BrowserSession>().expect("access was checked");
        let app = app.cloned().unwrap_or_default();
        let frame = Self {
            url: if error.is_some() { PageUrl::new(url.path()) } else { url }.with("app", &app),
            user: session.user.clone(),
            theme: theme(&request.headers),
            is_live: window.is_live,
            app,
            running,
            apps,
            store_error,
            is_cluster: console.deps.cluster_view.is_some(),
            missing_nodes,
            window,
        };
        (frame, error)
    }

    /// Returns a query parameter.
    pub(crate) fn param(&self, name: &str) -> Option<&str> {
        self.url.get(name)
    }

    pub(crate) fn param_or_empty(&self, name: &str) -> &str {
        self.param(name).unwrap_or_default()
    }

    pub(crate) fn owned_param(&self, name: &str) -> Option<String> {
        self.param(name).map(str::to_owned)
    }

    pub(crate) fn number_param(&self, name: &str) -> Result<Option<u64>, PageError> {
        let invalid =
            |text| PageError::bad_request(format!("`{name}={text}` is not a whole number."));
        self.param(name).map(|text| text.parse().map_err(|_| invalid(text))).transpose()
    }

    pub(crate) fn param_is(&self, name: &str, value: impl Display) -> bool {
        self.param_or_empty(name) == value.to_string()
    }

    pub(crate) fn url(&self) -> PageUrl {
        self.url.clone()
    }

    pub(crate) fn is_at(&self, path: &str) -> bool {
        self.url.path() == path
    }

    /// Returns a link to `path` that keeps the app and time window.
    pub(crate) fn link(&self, path: &str) -> PageUrl {
        let link = PageUrl::new(path).with("app", &self.app);
        link.with("range", self.param_or_empty("range")).with("until", self.param_or_empty("until"))
    }

    /// Returns a link to the trace with this id or `traceparent`.
    pub(crate) fn trace_link(&self, context: &str) -> Option<PageUrl> {
        Some(self.link("/trace").with("id", synod_logs::trace_id(context)?))
    }

    /// Returns a link to a search for the traces with a span that has this attribute.
    pub(crate) fn traces_with(&self, name: &str, value: impl Display) -> PageUrl {
        self.link("/traces").with("q", format!("{name}={value}"))
    }

    /// Like [`Self::traces_with`], in the shortest time range that reaches back to `since`.
    pub(crate) fn traces_since(
        &self,
        since: LocalTime,
        name: &str,
        value: impl Display,
    ) -> PageUrl {
        let age = Duration::from_micros(now_us().saturating_sub(since.0) + MINUTE_US);
        let covers = |range: &&str| humantime::parse_duration(range).is_ok_and(|range| range > age);
        let range = RANGES.into_iter().find(covers).unwrap_or("31d");
        self.traces_with(name, value).with("range", range).without("until")
    }

    pub(crate) fn event_link(&self, position: impl Display) -> PageUrl {
        self.link("/events").with("from", &position).with("position", &position)
    }

    /// Returns the URL that a button posts to.
    pub(crate) fn action(&self, name: &str) -> PageUrl {
        PageUrl::new(&format!("/do/{name}")).with("app", &self.app)
    }

    /// Returns whether the user may make changes, such as restarting a service.
    pub(crate) fn may_act(&self) -> bool {
        self.user.role == ConsoleRole::Operator
    }

    /// Returns the selected app's status, unless the app is down.
    pub(crate) fn overview(&self) -> Option<&AppOverview> {
        self.running.iter().find(|overview| overview.app == self.app)
    }

    /// Fails with an explanatory page unless the selected app is running.
    pub(crate) fn require_running_app(&self) -> Result<(), PageError> {
        let text = match (&self.store_error, self.overview()) {
            (_, Some(_)) => return Ok(()),
            (Some(reason), _) => {
                format!("The store is unavailable: {reason}. See the Store page for details.")
            }
            _ if self.app.is_empty() => {
                "`synod up app.toml` starts one, and it appears here.".to_owned()
            }
            _ => format!(
                "`synod up` starts {} again. Its logs, traces and changes are still here.",
                self.app
            ),
        };
        let title =
            if self.store_error.is_some() { "App status unknown" } else { "No app is running" };
        Err(PageError::new(http::StatusCode::OK, title, text))
    }

    /// Fails with an explanatory page unless an app is selected and the store can serve `feature`.
    pub(crate) fn require_control_keyspace(
        &self,
        console: &Console,
        feature: &str,
    ) -> Result<(), PageError> {
        if !console.deps.deployer.control().is_supported() {
            let text = format!(
                "{feature} need Synod's own store, and this daemon runs with `--store etcd://`."
            );
            return Err(PageError::new(http::StatusCode::OK, "Not available with etcd", text));
        }
        if self.store_error.is_some() || self.app.is_empty() {
            self.require_running_app()?;
        }
        Ok(())
    }

    /// Renders an error inside this frame.
    pub(crate) fn error_page(&self, error: PageError) -> Response {
        match html::render(&ErrorPage { frame: self, error: &error }) {
            Ok(page) => (error.status, page).into_response(),
            Err(_) => error.into_response(),
        }
    }

    pub(crate) fn sections(&self) -> &'static [MenuSection] {
        &SECTIONS[..SECTIONS.len() - usize::from(!self.is_cluster)]
    }

    pub(crate) fn section(&self) -> &'static MenuSection {
        let is_current = |section: &&MenuSection| section.contains(self.url.path());
        SECTIONS.iter().find(is_current).unwrap_or(&SECTIONS[0])
    }

    /// Returns the number of unhealthy services in `app`.
    pub(crate) fn failing(&self, app: &str) -> usize {
        self.running.iter().find(|overview| overview.app == app).map_or(0, failing_service_count)
    }

    /// Returns whether `app` is running. Assumes that it is if the store is unavailable.
    pub(crate) fn is_up(&self, app: &str) -> bool {
        self.store_error.is_some() || self.running.iter().any(|overview| overview.app == app)
    }

    /// Returns the selectable time ranges, each with whether it is selected.
    pub(crate) fn ranges(&self) -> Vec<(&'static str, bool)> {
        RANGES.map(|range| (range, self.param("range").unwrap_or(RANGES[0]) == range)).into()
    }

    /// Returns the end of the time window.
    pub(crate) fn until(&self) -> LocalTime {
        LocalTime(self.window.until_us)
    }

    /// Returns the duration of the time window.
    pub(crate) fn length(&self) -> Quantity {
        Quantity::micros(self.window.length_us())
    }

    /// Returns the local time zone's abbreviation.
    pub(crate) fn zone(&self) -> String {
        self.until().zoned().strftime("%Z").to_string()
    }
}

async fn apps_with_logs(console: &Console) -> (Vec<String>, MissingNodes) {
    let Some(view) = &console.deps.cluster_view else {
        let apps = console.logs.services().unwrap_or_default().into_keys();
        return (apps.collect(), MissingNodes::new());
    };
    let all = view.logged_services().await;
    (all.by_node.into_values().flatten().map(|(app, _)| app).collect(), all.missing)
}

fn failing_service_count(app: &AppOverview) -> usize {
    app.services.iter().filter(|service| StatusLabel::new(service.state).tone() == "bad").count()
}

pub(crate) fn render(page: &impl Template) -> PageResult {
    Ok(html::render(page)?)
}
