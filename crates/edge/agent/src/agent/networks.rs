//! Allocates virtual addresses, and keeps each app's [`NetworkTable`] up to date.
//!
//! All instances are tracked, but an app has a table only while one of them has a private network.

mod app_network;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use synod_jobs::AppRecord;
use synod_netns::{INSTANCE_ADDRESSES, InstanceEntry, NetworkTable};
use synod_placement::InstanceStatus;
use synod_spec::Service;
use tokio::sync::{Notify, watch};

use crate::container::hostname;
use crate::environment::AddressBook;
use app_network::AppNetwork;

const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(crate) struct Networks {
    data_dir: PathBuf,
    addresses: watch::Receiver<Arc<AddressBook>>,
    /// The port of `$SYNOD_URL`.
    api_port: Option<u16>,
    state: Mutex<NetworksState>,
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
    ) -> Self {
        Self { data_dir, addresses, api_port, state: Mutex::default(), write_failed: Notify::new() }
    }

    /// Returns an address that no instance has.
    pub(crate) fn allocate(&self) -> Option<Ipv4Addr> {
        let mut state = self.lock();
        let used: BTreeSet<Ipv4Addr> =
            state.apps.values().flat_map(AppNetwork::addresses).collect();
        let last = state.last_address.or(used.last().copied());
        let later = INSTANCE_ADDRESSES.filter(|address| Some(*address) > last);
        state.last_address =
            later.chain(INSTANCE_ADDRESSES).find(|address| !used.contains(address));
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
            self.lock()
                .apps
                .iter_mut()
                .for_each(|(app, network)| self.write_or_retry(app, network));
        }
    }

    fn write_or_retry(&self, app: &str, network: &mut AppNetwork) {
        if let Err(error) = self.write(app, network) {
            tracing::warn!(app, %error, "failed to write the app's network table");
            self.write_failed.notify_one();
        }
    }

    fn write(&self, app: &str, network: &mut AppNetwork) -> io::Result<()> {
        let Some(record) = &network.record else { return Ok(()) };
        let table = network.table(&record.app, &self.addresses.borrow(), self.api_port);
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
