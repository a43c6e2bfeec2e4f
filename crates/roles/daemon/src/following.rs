//! The daemon follows the members of a store elsewhere, and takes a new list of them from `synod up --store`.

use std::future::pending;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use synod_controller::RangeWatcher;
use synod_datadir::{DataDir, ExternalStore, StoreChoice, StoreClient, StoreMembers, StoreUrl};
use synod_dial::LearnedUrls;
use synod_store::SYNOD;
use synod_task::{TaskKind, Tasks};
use tokio::time::{sleep, timeout};

/// How often the daemon asks for the members, and looks for a new list.
const LOOK: Duration = Duration::from_secs(1);

/// How long the first list may delay the daemon's start.
const FIRST_MAX: Duration = Duration::from_secs(3);

const FOLLOWING: TaskKind = TaskKind::long_running("store-members");

struct Following {
    data_dir: DataDir,
    store: ExternalStore,
    notes: Mutex<Notes>,
    tasks: Tasks,
}

struct Notes {
    known: StoreMembers,
    /// What the file says.
    written: Option<StoreMembers>,
    /// Whether the last write failed, which the log has said.
    is_failing: bool,
}

/// Learns the members now, and from then on as one of `tasks`.
pub(crate) async fn start(data_dir: &DataDir, url: StoreUrl, store: ExternalStore, tasks: &Tasks) {
    let written = StoreMembers::load(data_dir, &url);
    let known = StoreMembers { store: url.to_string(), ..written.clone().unwrap_or_default() };
    let notes = Mutex::new(Notes { known, written, is_failing: false });
    let following = Following { data_dir: data_dir.clone(), store, notes, tasks: tasks.clone() };
    // The task asks again.
    let _ = timeout(FIRST_MAX, following.learn()).await;
    tasks.spawn(FOLLOWING, async move {
        // Side by side: a new list is needed most while the old members keep the question waiting.
        tokio::join!(following.follow_members(), following.follow_choice(url));
    });
}

impl Following {
    async fn follow_members(&self) {
        // Synod's members have records, whose changes tell at once. Etcd can only be asked.
        let mut records = match &self.store.client {
            StoreClient::Etcd(_) => None,
            StoreClient::Synod(store) => Some(RangeWatcher::new(
                Arc::new(store.clone()),
                SYNOD,
                [synod_member::roster_range()],
            )),
        };
        loop {
            let changed = async {
                match &mut records {
                    Some(records) => drop(records.next().await),
                    None => pending().await,
                }
            };
            let _ = timeout(LOOK, changed).await;
            self.learn().await;
        }
    }

    async fn learn(&self) {
        let endpoints = &self.store.endpoints;
        let before = endpoints.last_connection();
        let listing = match self.store.list_members().await {
            Ok(listing) => listing,
            Err(error) => return tracing::debug!(%error, "the store's members are not listed"),
        };
        // After a new connection it is not known which member has answered.
        let Some(reached) = endpoints.last_connection().filter(|now| Some(now) == before.as_ref())
        else {
            return;
        };
        let kept = |urls: Vec<String>| LearnedUrls::new(listing.cluster, urls, reached.is_loopback);
        let (for_store, for_commands) = (kept(listing.store_urls), kept(listing.client_urls));
        endpoints.edit(|book| book.learned = Some(for_store.clone()));
        self.note(|known| {
            if known.store_urls != for_store.urls {
                tracing::info!(members = for_store.urls.join(","), "learned the store's members");
            }
            known.cluster = listing.cluster.to_string();
            (known.store_urls, known.client_urls) = (for_store.urls, for_commands.urls);
            known.reached = Some(reached.address);
        });
    }

    /// Takes each new list that needs nothing else of this daemon.
    async fn follow_choice(&self, mut used: StoreUrl) {
        loop {
            sleep(LOOK).await;
            let Ok(StoreChoice::External(url)) = StoreChoice::load(&self.data_dir) else {
                continue;
            };
            if url == used
                || !url.differs_only_in_members(&used)
                || !self.is_same_cluster(&url).await
            {
                continue;
            }
            tracing::info!(store = %url, "the store has a new list of members");
            self.store
                .endpoints
                .edit(|book| (book.configured, book.preferred) = (url.members().to_vec(), None));
            self.note(|known| known.store = url.to_string());
            used = url;
        }
    }

    /// A restored cluster is for the next daemon, which must not inherit the members of this one.
    async fn is_same_cluster(&self, url: &StoreUrl) -> bool {
        let tasks = self.tasks.child();
        let found = match ExternalStore::connect(url, None, &tasks).await {
            Ok(store) => store.list_members().await.ok().map(|listing| listing.cluster),
            Err(_) => None,
        };
        tasks.cancel();
        let notes = self.notes.lock().unwrap_or_else(PoisonError::into_inner);
        found.is_some() && found == notes.known.cluster()
    }

    /// Changes what is known, and writes it down. After a failure the next call tries again.
    fn note(&self, change: impl FnOnce(&mut StoreMembers)) {
        let mut notes = self.notes.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut notes.known);
        if notes.written.as_ref() == Some(&notes.known) {
            return;
        }
        let outcome = notes.known.write(&self.data_dir);
        match &outcome {
            Ok(()) => notes.written = Some(notes.known.clone()),
            Err(_) if notes.is_failing => {}
            Err(error) => tracing::warn!("the next daemon may not find the store: {error:#}"),
        }
        notes.is_failing = outcome.is_err();
    }
}
