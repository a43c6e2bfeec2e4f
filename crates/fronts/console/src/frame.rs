//! What all pages have around them: who looks, at which app and time, and where else they can go.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

use askama::Template;
use axum::response::{Html, IntoResponse, Response};
use http::request::Parts;
use synod_api::{ConsoleRole, ConsoleUser};
use synod_jobs::AppOverview;
use synod_sys::clock::now_us;

use crate::access::{Session, theme};
use crate::console::Console;
use crate::figure::{At, Figure, Stand};
use crate::link::Link;
use crate::section::{SECTIONS, Section};
use crate::trouble::Trouble;
use crate::window::{RANGES, Window};

/// A store that takes longer is said to be away. Logs, traces and the store's own page do without it.
pub(crate) const STORE_WITHIN: Duration = Duration::from_secs(1);

/// A rendered page, or why there is none.
pub(crate) type Page = Result<Html<String>, Trouble>;

#[derive(Clone)]
pub(crate) struct Frame {
    /// The app that is looked at; empty when there is none.
    pub(crate) app: String,
    /// The apps that are up.
    pub(crate) running: Vec<AppOverview>,
    /// Those and the apps that have left logs.
    pub(crate) apps: BTreeSet<String>,
    /// Why it is not known what runs.
    pub(crate) store_away: Option<String>,
    pub(crate) window: Window,
    pub(crate) holder: ConsoleUser,
    pub(crate) theme: &'static str,
    /// Whether the page is rendered again while it is open.
    pub(crate) is_live: bool,
    here: Link,
}

/// An error page with the menu, for a user who is signed in.
#[derive(Template)]
#[template(path = "trouble.html")]
struct Framed<'a> {
    frame: &'a Frame,
    trouble: &'a Trouble,
}

impl Frame {
    /// The frame of a request, and what is wrong with its address.
    pub(crate) async fn of(console: &Console, request: &Parts) -> (Self, Option<Trouble>) {
        let here = Link::of(&request.uri);
        let (running, store_away) =
            match tokio::time::timeout(STORE_WITHIN, console.jobs.apps()).await {
                Ok(Ok(running)) => (running, None),
                Ok(Err(error)) => (Vec::new(), Some(error.to_string())),
                Err(_) => (Vec::new(), Some("it has not answered within a second".to_owned())),
            };
        let logged = console.logs.services().unwrap_or_default().into_keys();
        let apps: BTreeSet<_> = running.iter().map(|one| one.app.clone()).chain(logged).collect();
        // Names become paths, so only known ones pass.
        let asked = here.get("app");
        let unknown = asked.filter(|app| !apps.contains(*app));
        let trouble =
            unknown.map(|app| Trouble::not_found(format!("There is no app `{app}` here.")));
        let usual = running.iter().min_by_key(|one| failing(one) == 0).map(|one| &one.app);
        let app = asked.and_then(|app| apps.get(app)).or(usual).or(apps.first());
        let (window, trouble) = match Window::of(&here, now_us()) {
            Ok(window) => (window, trouble),
            Err(bad) => (Window::of(&Link::default(), now_us()).expect("the usual one"), Some(bad)),
        };
        let session = request.extensions.get::<Session>().expect("access was checked");
        let app = app.cloned().unwrap_or_default();
        let frame = Self {
            here: if trouble.is_some() { Link::to(here.path()) } else { here }.with("app", &app),
            holder: session.holder.clone(),
            theme: theme(&request.headers),
            is_live: window.is_live,
            app,
            running,
            apps,
            store_away,
            window,
        };
        (frame, trouble)
    }

    /// A parameter of the address.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.here.get(name)
    }

    /// The same, empty when it is missing.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.get(name).unwrap_or_default()
    }

    pub(crate) fn owned(&self, name: &str) -> Option<String> {
        self.get(name).map(str::to_owned)
    }

    pub(crate) fn number(&self, name: &str) -> Result<Option<u64>, Trouble> {
        let bad = |text| Trouble::bad(format!("`{name}={text}` is no whole number."));
        self.get(name).map(|text| text.parse().map_err(|_| bad(text))).transpose()
    }

    pub(crate) fn is(&self, name: &str, value: impl Display) -> bool {
        self.text(name) == value.to_string()
    }

    pub(crate) fn here(&self) -> Link {
        self.here.clone()
    }

    pub(crate) fn is_at(&self, path: &str) -> bool {
        self.here.path() == path
    }

    /// Another page about the same app and time.
    pub(crate) fn link(&self, path: &str) -> Link {
        let link = Link::to(path).with("app", &self.app);
        link.with("range", self.text("range")).with("until", self.text("until"))
    }

    /// What a button asks for.
    pub(crate) fn action(&self, name: &str) -> Link {
        Link::to(&format!("/do/{name}")).with("app", &self.app)
    }

    pub(crate) fn may_act(&self) -> bool {
        self.holder.role == ConsoleRole::Operator
    }

    /// How the app that is looked at stands, unless it is down.
    pub(crate) fn overview(&self) -> Option<&AppOverview> {
        self.running.iter().find(|one| one.app == self.app)
    }

    /// Refuses a page that is about an app which is up.
    pub(crate) fn needs_app(&self) -> Result<(), Trouble> {
        let text = match (&self.store_away, self.overview()) {
            (_, Some(_)) => return Ok(()),
            (Some(reason), _) => format!("The store is away: {reason}. Its own page says more."),
            _ if self.app.is_empty() => {
                "`synod up app.toml` starts one, and it appears here.".to_owned()
            }
            _ => format!(
                "`synod up` starts {} again. Its logs, traces and changes are still here.",
                self.app
            ),
        };
        let title = if self.store_away.is_some() {
            "It is not known what runs"
        } else {
            "No app runs here"
        };
        Err(Trouble::new(http::StatusCode::OK, title, text))
    }

    /// Renders an error inside this frame.
    pub(crate) fn error_page(&self, trouble: Trouble) -> Response {
        match (Framed { frame: self, trouble: &trouble }).render() {
            Ok(page) => (trouble.status, Html(page)).into_response(),
            Err(_) => trouble.into_response(),
        }
    }

    pub(crate) fn sections(&self) -> &'static [Section] {
        SECTIONS
    }

    pub(crate) fn section(&self) -> &'static Section {
        let is_in = |section: &&Section| section.has(self.here.path());
        SECTIONS.iter().find(is_in).unwrap_or(&SECTIONS[0])
    }

    /// How many services of an app are not well.
    pub(crate) fn failing(&self, app: &str) -> usize {
        self.running.iter().find(|one| one.app == app).map_or(0, failing)
    }

    pub(crate) fn is_up(&self, app: &str) -> bool {
        self.store_away.is_some() || self.running.iter().any(|one| one.app == app)
    }

    /// The lengths of time that can be chosen, and whether each is.
    pub(crate) fn ranges(&self) -> Vec<(&'static str, bool)> {
        RANGES.map(|range| (range, self.get("range").unwrap_or(RANGES[0]) == range)).into()
    }

    pub(crate) fn until(&self) -> At {
        At(self.window.until_us)
    }

    pub(crate) fn length(&self) -> Figure {
        Figure::took(self.window.length_us())
    }

    pub(crate) fn zone(&self) -> String {
        self.until().zoned().strftime("%Z").to_string()
    }
}

fn failing(app: &AppOverview) -> usize {
    app.services.iter().filter(|service| Stand::of(service.state).tone() == "bad").count()
}

pub(crate) fn render(page: &impl Template) -> Page {
    Ok(Html(page.render()?))
}
