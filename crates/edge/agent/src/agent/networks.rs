//! Allocates virtual addresses, and keeps each app's [`NetworkTable`] up to date.
//!
//! All instances are tracked, but an app has a table only while one of them has a private network.

mod app_network;
mod cluster_network;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use synod_controller::RangeWatcher;
use synod_jobs::AppRecord;
use synod_netns::{DiscoveryAddresses, INSTANCE_ADDRESSES, InstanceEntry, NetworkTable};
use synod_placement::InstanceStatus;
use synod_spec::Service;
use synod_store::{Error as StoreError, SYNOD, Store};
use tokio::sync::{Notify, watch};

use crate::container::hostname;
use crate::environment::AddressBook;
use app_network::AppNetwork;
use cluster_network::ClusterNetwork;

const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(crate) struct Networks {
    data_dir: PathBuf,
    addresses: watch::Receiver<Arc<AddressBook>>,
    /// The port of `$SYNOD_URL`.
    api_port: Option<u16>,
    discovery: Option<DiscoveryAddresses>,
    state: Mutex<NetworksState>,
    /// `None` outside a cluster. Locked after `state`.
    cluster: Mutex<Option<ClusterNetwork>>,
    write_failed: Notify,
}

#[derive(Default)]
struct NetworksState {
    apps: BTreeMap<String, AppNetwork>,
    /// Addresses are allocated in a cycle, because programs may have cached an old one.
    last_address: Option<Ipv4Addr>,
}

/// Keeps an instance in its app's table until it exits. Dropping it changes nothing, because
/// instances outlive the agent.
pub(crate) struct NetworkMember {
    networks: Arc<Networks>,
    app: String,
    id: String,
    pub(crate) address: Option<Ipv4Addr>,
}

impl Networks {
    pub(crate) fn new(
        data_dir: PathBuf,
        addresses: watch::Receiver<Arc<AddressBook>>,
        api_port: Option<u16>,
        discovery: Option<DiscoveryAddresses>,
    ) -> Self {
        Self {
            data_dir,
            addresses,
            api_port,
            discovery,
            state: Mutex::default(),
            cluster: Mutex::default(),
            write_failed: Notify::new(),
        }
    }

    /// Loads the instances of the other nodes. The returned future follows them.
    pub(crate) async fn watch_cluster(
        self: Arc<Self>,
        store: Arc<dyn Store>,
        node: &str,
    ) -> Result<impl Future<Output = ()> + use<>, StoreError> {
        let mut watcher = RangeWatcher::new(store, SYNOD, ClusterNetwork::ranges());
        let listing = watcher.try_next().await?;
        self.cluster().insert(ClusterNetwork::new(node)).apply(&listing);
        Ok(async move {
            loop {
                let update = watcher.next().await;
                if update.is_empty() {
                    continue;
                }
                self.cluster().iter_mut().for_each(|cluster| cluster.apply(&update));
                self.write_all();
            }
        })
    }

    pub(crate) fn is_in_cluster(&self) -> bool {
        self.cluster().is_some()
    }

    /// Returns an address that no instance has.
    pub(crate) fn allocate(&self) -> Option<Ipv4Addr> {
        let mut state = self.lock();
        let mut used: BTreeSet<Ipv4Addr> =
            state.apps.values().flat_map(AppNetwork::addresses).collect();
        let mut last = state.last_address.or(used.last().copied());
        let share = self.cluster().as_ref().map(|cluster| {
            used.extend(cluster.addresses());
            // Shares change when a node joins, so the nodes also keep apart by chance.
            last = last.or_else(random_address);
            cluster.own_share()
        });
        let is_own = |address| share.as_ref().is_none_or(|is_own| is_own(address));
        let later = INSTANCE_ADDRESSES.filter(|address| Some(*address) > last);
        state.last_address = later
            .chain(INSTANCE_ADDRESSES)
            .find(|address| is_own(*address) && !used.contains(address));
        state.last_address
    }

    /// Adds an instance, without writing the table.
    pub(crate) fn join(
        self: &Arc<Self>,
        app: &str,
        service: &Service,
        slot: u32,
        address: Option<Ipv4Addr>,
        status: &InstanceStatus,
    ) -> NetworkMember {
        let hostname = address.map(|_| hostname(service, &status.id));
        let entry = InstanceEntry { slot, address, hostname, is_ready: status.ready };
        let mut state = self.lock();
        let restore = || AppNetwork::new(NetworkTable::read(&self.data_dir, app).ok());
        let network = state.apps.entry(app.to_owned()).or_insert_with(restore);
        network.instances.insert(status.id.clone(), (service.name.clone(), entry));
        NetworkMember {
            networks: self.clone(),
            app: app.to_owned(),
            id: status.id.clone(),
            address,
        }
    }

    /// Sets the app's services. No table is written before this call, so it must follow the
    /// adoption of all running instances.
    pub(crate) fn set_app(&self, record: &Arc<AppRecord>) {
        if let Some(network) = self.lock().apps.get_mut(&record.app.name)
            && !network.record.as_ref().is_some_and(|known| Arc::ptr_eq(known, record))
        {
            network.record = Some(record.clone());
            self.write_or_retry(&record.app.name, network);
        }
    }

    /// Follows the stable addresses, and retries failed writes.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut addresses = self.addresses.clone();
        loop {
            tokio::select! {
                biased;
                Ok(()) = addresses.changed() => {}
                () = self.write_failed.notified() => tokio::time::sleep(RETRY_DELAY).await,
            }
            self.write_all();
        }
    }

    fn write_all(&self) {
        self.lock().apps.iter_mut().for_each(|(app, network)| self.write_or_retry(app, network));
    }

    fn write_or_retry(&self, app: &str, network: &mut AppNetwork) {
        if let Err(error) = self.write(app, network) {
            tracing::warn!(app, %error, "failed to write the app's network table");
            self.write_failed.notify_one();
        }
    }

    fn write(&self, app: &str, network: &mut AppNetwork) -> io::Result<()> {
        let Some(record) = &network.record else { return Ok(()) };
        let mut table = network
            .table(&record.app, &self.addresses.borrow(), self.api_port)
            .map(|table| NetworkTable { discovery: self.discovery, ..table });
        if let (Some(table), Some(cluster)) = (&mut table, &*self.cluster()) {
            cluster.extend(table, &record.app, |id| network.instances.contains_key(id));
        }
        if let Some(table) = table.filter(|table| network.written.as_ref() != Some(table)) {
            table.write(&self.data_dir, app)?;
            network.written = Some(table);
        }
        Ok(())
    }

    /// Ignores poisoning, because the next change rebuilds the whole table.
    fn lock(&self) -> MutexGuard<'_, NetworksState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn cluster(&self) -> MutexGuard<'_, Option<ClusterNetwork>> {
        self.cluster.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn random_address() -> Option<Ipv4Addr> {
    let random = u16::from_le_bytes(synod_sys::random::bytes().ok()?);
    INSTANCE_ADDRESSES.cycle().nth(random.into())
}

impl NetworkMember {
    /// Writes the table, as a container needs before it starts.
    pub(crate) fn flush(&self) -> io::Result<()> {
        let mut state = self.networks.lock();
        let network = state.apps.get_mut(&self.app);
        network.map_or(Ok(()), |network| self.networks.write(&self.app, network))
    }

    /// Applies the instance's status to the table. An exit removes the instance.
    pub(crate) fn update(&self, status: &InstanceStatus) {
        let data_dir = &self.networks.data_dir;
        let mut state = self.networks.lock();
        let Some(network) = state.apps.get_mut(&self.app) else { return };
        network.update(&self.id, status.into());
        self.networks.write_or_retry(&self.app, network);
        if network.instances.is_empty() {
            let _ = NetworkTable::remove(data_dir, &self.app);
            state.apps.remove(&self.app);
        }
        // A killed shim leaves its socket behind.
        if let Some(address) = self.address.filter(|_| status.exit.is_some())
            && state.apps.values().flat_map(AppNetwork::addresses).all(|used| used != address)
        {
            synod_netns::remove_socket(data_dir, address);
        }
    }
}
