//! A connection to an externally managed etcd or Synod cluster.

use std::sync::Arc;

use anyhow::Result;
use synod_base::ClusterId;
use synod_dial::{AddressBook, SharedEndpoints};
use synod_etcd_store::EtcdStore;
use synod_operation::{Failure, FailureKind};
use synod_remote::{RemoteSecurity, RemoteStore};
use synod_store::{Cluster, Consistency, Error, Store};
use synod_task::Tasks;

use crate::store_members::StoreMembers;
use crate::store_url::{StoreProtocol, StoreUrl};

/// The store selected with `--store`.
pub struct ExternalStore {
    pub client: StoreClient,
    /// The member addresses that the client dials.
    pub endpoints: SharedEndpoints,
}

pub enum StoreClient {
    Etcd(EtcdStore),
    Synod(RemoteStore),
}

/// A cluster's id and member URLs.
pub struct ClusterListing {
    pub cluster: ClusterId,
    /// The URLs for this client's protocol.
    pub store_urls: Vec<String>,
    /// The URLs of the etcd API and the admin API.
    pub client_urls: Vec<String>,
}

impl ExternalStore {
    /// Connects to the first reachable member from `url` or `cached_members`.
    pub async fn connect(
        url: &StoreUrl,
        cached_members: Option<&StoreMembers>,
        tasks: &Tasks,
    ) -> Result<Self> {
        let access = url.access();
        let endpoints = SharedEndpoints::new(AddressBook {
            configured: url.members().to_vec(),
            learned: cached_members.and_then(StoreMembers::learned_store_urls),
            security: access.connection_security(),
            preferred: cached_members.and_then(|cached_members| cached_members.reached.clone()),
        });
        let connected = match url.protocol {
            StoreProtocol::Etcd => {
                let mut options = synod_etcd_store::EtcdStoreOptions::new(url.members());
                options.tasks = tasks.child();
                options.endpoints = endpoints.clone();
                options.tls = access.tls(&["h2"])?;
                options.user = access.user(url.members())?;
                synod_etcd_store::EtcdStore::connect(options).await.map(StoreClient::Etcd)
            }
            StoreProtocol::Synod => {
                let mut options = synod_remote::RemoteOptions::new(url.members());
                options.tasks = tasks.child();
                options.endpoints = endpoints.clone();
                options.security =
                    access.tls(&[])?.map_or(RemoteSecurity::Plain, RemoteSecurity::Tls);
                synod_remote::RemoteStore::connect(options).await.map(StoreClient::Synod)
            }
        };
        connected.map(|client| Self { client, endpoints }).map_err(|error| {
            // A retry would not help.
            let is_permanent = matches!(error, synod_store::Error::Unsupported { .. });
            let message = format!(
                "the store {url} cannot be used, and nothing was started: {error}; `synod up --store \
                 own` keeps apps in the data directory"
            );
            Failure::new(if is_permanent { FailureKind::Failed } else { FailureKind::Unreachable }, message).into()
        })
    }

    pub fn handles(&self) -> StoreAndCluster {
        match &self.client {
            StoreClient::Etcd(store) => into_handles(store.clone()),
            StoreClient::Synod(store) => into_handles(store.clone()),
        }
    }

    /// Lists the members with a linearizable read, since a partitioned member may have a stale
    /// list.
    pub async fn list_members(&self) -> Result<ClusterListing, Error> {
        match &self.client {
            StoreClient::Etcd(store) => {
                let (cluster, members) = store.member_list(Consistency::Linearizable).await?;
                // Etcd's learners accept connections and refuse nearly every call.
                let voters = members.into_iter().filter(|member| !member.is_learner);
                let client_urls: Vec<_> = voters.flat_map(|member| member.client_urls).collect();
                Ok(ClusterListing { cluster, store_urls: client_urls.clone(), client_urls })
            }
            StoreClient::Synod(store) => {
                let members = store.members(Consistency::Linearizable).await?;
                let mut native = synod_member::native_urls(store).await?;
                let store_urls = members.iter().filter_map(|member| native.remove(&member.id));
                Ok(ClusterListing {
                    cluster: store.cluster_id(),
                    store_urls: store_urls.flatten().collect(),
                    client_urls: members
                        .into_iter()
                        .flat_map(|member| member.client_urls)
                        .collect(),
                })
            }
        }
    }
}

/// The `Store` and `Cluster` interfaces of a remote store.
pub(crate) type StoreAndCluster = (Arc<dyn Store>, Arc<dyn Cluster>);

pub(crate) fn into_handles(store: impl Store + Cluster + Clone) -> StoreAndCluster {
    (Arc::new(store.clone()), Arc::new(store))
}
