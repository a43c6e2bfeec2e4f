//! The console of a PBFT store: one page, served without a daemon.
//!
//! Each rendering queries every member. The page needs no key and trusts no single member.

mod page;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::{HeaderMap, HeaderValue, header};
use parking_lot::Mutex;
use synod_api::{ConsoleLink, ConsoleRole, ConsoleUser};
use synod_pbft::EpochChain;
use synod_pbft_client::cluster_status;
use synod_task::Tasks;

use crate::error::PageError;
use crate::frame::render;
use crate::grants::GrantStore;
use crate::{ConsoleFront, access, live};
use page::QuorumPage;

/// The time that a member has to respond before it is shown as silent.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

/// The newest known chain of rosters. Each rendering updates it, because all members of the initial
/// roster may have left.
type KnownEpochs = Arc<Mutex<EpochChain>>;

pub struct QuorumConsole {
    known_epochs: KnownEpochs,
    grants: Arc<GrantStore>,
}

impl QuorumConsole {
    /// Opens a console that stores its host name, links and sessions in `directory`.
    ///
    /// # Errors
    /// Fails if the directory cannot be created or written.
    pub fn open(epochs: EpochChain, directory: &Path) -> io::Result<Self> {
        Ok(Self {
            known_epochs: Arc::new(Mutex::new(epochs)),
            grants: Arc::new(GrantStore::open(directory)?),
        })
    }

    /// Creates a sign-in link to the console on `port`.
    ///
    /// # Errors
    /// Fails if the directory cannot be written.
    pub fn invite(&self, name: String, port: u16) -> io::Result<ConsoleLink> {
        self.grants.create_link(&ConsoleUser { name, role: ConsoleRole::Viewer }, port)
    }

    /// Returns a front that serves browsers until `tasks` are cancelled.
    #[must_use]
    pub fn front(&self, tasks: &Tasks) -> ConsoleFront {
        let pages = Router::new()
            .route("/", get(show))
            .fallback(async || {
                PageError::not_found("The console of a PBFT store has one page, `/`.")
            })
            .with_state(Arc::clone(&self.known_epochs));
        let live_pages = pages.clone();
        let routes =
            pages.route("/live", get(move |request| live::stream(None, live_pages, request)));
        ConsoleFront::guarded(routes, &self.grants, tasks)
    }
}

async fn show(State(known_epochs): State<KnownEpochs>, headers: HeaderMap) -> Response {
    let epochs = known_epochs.lock().clone();
    let status = cluster_status(epochs, MEMBER_TIMEOUT).await;
    update_epochs(&known_epochs, &status.epochs);
    let mut response = render(&QuorumPage::new(&status, access::theme(&headers))).into_response();
    // `live.rs` takes this header to mean that the render time was spent waiting, and then does not
    // lengthen the refresh interval.
    response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(2));
    response
}

fn update_epochs(known_epochs: &KnownEpochs, seen: &EpochChain) {
    let mut known_epochs = known_epochs.lock();
    if seen.current().epoch > known_epochs.current().epoch {
        known_epochs.clone_from(seen);
    }
}
