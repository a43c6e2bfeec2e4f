//! Tracks the members of an external store, and picks up a new member list from `synod up --store`.

use std::future::pending;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use synod_controller::RangeWatcher;
use synod_datadir::{DataDir, ExternalStore, StoreChoice, StoreClient, StoreMembers, StoreUrl};
use synod_dial::LearnedUrls;
use synod_store::SYNOD;
use synod_task::{TaskKind, Tasks};
use tokio::time::{sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The longest that the first refresh may delay the daemon's start.
const FIRST_REFRESH_TIMEOUT: Duration = Duration::from_secs(3);

const TRACKER_TASK: TaskKind = TaskKind::long_running("store-members");

struct MemberTracker {
    data_dir: DataDir,
    store: ExternalStore,
    cache: Mutex<MemberCache>,
    tasks: Tasks,
}

struct MemberCache {
    members: StoreMembers,
    /// The content of the members file.
    saved_members: Option<StoreMembers>,
    /// Whether the last write failed. Suppresses repeated warnings.
    is_failing: bool,
}

/// Refreshes the members once, then keeps refreshing them in `tasks`.
pub(crate) async fn start(data_dir: &DataDir, url: StoreUrl, store: ExternalStore, tasks: &Tasks) {
    let saved_members = StoreMembers::load(data_dir, &url);
    let members =
        StoreMembers { store: url.to_string(), ..saved_members.clone().unwrap_or_default() };
    let cache = Mutex::new(MemberCache { members, saved_members, is_failing: false });
    let tracker = MemberTracker { data_dir: data_dir.clone(), store, cache, tasks: tasks.clone() };
    // After a timeout, the background task retries.
    let _ = timeout(FIRST_REFRESH_TIMEOUT, tracker.refresh()).await;
    tasks.spawn(TRACKER_TASK, async move {
        // Run concurrently: a new list matters most while requests to the old members hang.
        tokio::join!(tracker.watch_members(), tracker.watch_store_url(url));
    });
}

impl MemberTracker {
    async fn watch_members(&self) {
        // Synod's member records can be watched for changes. etcd has to be polled.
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
            let _ = timeout(POLL_INTERVAL, changed).await;
            self.refresh().await;
        }
    }

    async fn refresh(&self) {
        let endpoints = &self.store.endpoints;
        let previous_connection = endpoints.last_connection();
        let listing = match self.store.list_members().await {
            Ok(listing) => listing,
            Err(error) => return tracing::debug!(%error, "failed to list the store's members"),
        };
        // After a reconnect, it is unknown which member sent the response.
        let Some(connection) = endpoints
            .last_connection()
            .filter(|current| Some(current) == previous_connection.as_ref())
        else {
            return;
        };
        let to_learned =
            |urls: Vec<String>| LearnedUrls::new(listing.cluster, urls, connection.is_loopback);
        let (store_urls, client_urls) =
            (to_learned(listing.store_urls), to_learned(listing.client_urls));
        endpoints.edit(|book| book.learned = Some(store_urls.clone()));
        self.update_and_save(|members| {
            if members.store_urls != store_urls.urls {
                tracing::info!(members = store_urls.urls.join(","), "learned the store's members");
            }
            members.cluster = listing.cluster.to_string();
            (members.store_urls, members.client_urls) = (store_urls.urls, client_urls.urls);
            members.reached = Some(connection.address);
        });
    }

    /// Applies changes of the configured store URL that need no daemon restart.
    async fn watch_store_url(&self, mut current: StoreUrl) {
        loop {
            sleep(POLL_INTERVAL).await;
            let Ok(StoreChoice::External(url)) = StoreChoice::load(&self.data_dir) else {
                continue;
            };
            if url == current
                || !url.differs_only_in_members(&current)
                || !self.is_same_cluster(&url).await
            {
                continue;
            }
            tracing::info!(store = %url, "the store has a new list of members");
            self.store
                .endpoints
                .edit(|book| (book.configured, book.preferred) = (url.members().to_vec(), None));
            self.update_and_save(|members| members.store = url.to_string());
            current = url;
        }
    }

    /// Returns whether `url` leads to the current cluster. A restored cluster is left to the next
    /// daemon, which must not inherit this cluster's members.
    async fn is_same_cluster(&self, url: &StoreUrl) -> bool {
        let tasks = self.tasks.child();
        let cluster_id = match ExternalStore::connect(url, None, &tasks).await {
            Ok(store) => store.list_members().await.ok().map(|listing| listing.cluster),
            Err(_) => None,
        };
        tasks.cancel();
        let cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        cluster_id.is_some() && cluster_id == cache.members.cluster()
    }

    /// Updates the known members and saves them. The next call retries a failed write.
    fn update_and_save(&self, change: impl FnOnce(&mut StoreMembers)) {
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut cache.members);
        if cache.saved_members.as_ref() == Some(&cache.members) {
            return;
        }
        let outcome = cache.members.write(&self.data_dir);
        match &outcome {
            Ok(()) => cache.saved_members = Some(cache.members.clone()),
            Err(_) if cache.is_failing => {}
            Err(error) => tracing::warn!("the next daemon may not find the store: {error:#}"),
        }
        cache.is_failing = outcome.is_err();
    }
}
