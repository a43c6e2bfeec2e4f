//! A connection to a cluster that others look after, in either protocol.

use synod_base::ClusterId;
use synod_dial::Endpoints;
use synod_etcd_store::EtcdStore;
use synod_remote::Remote;
use synod_store::{Cluster, Consistency, Error};

use crate::store_url::{Ports, ports};

/// A store that `--store` names.
pub(crate) struct OutsideStore {
    pub(crate) client: StoreClient,
    /// Where the client looks for members.
    pub(crate) endpoints: Endpoints,
}

pub(crate) enum StoreClient {
    Etcd(EtcdStore),
    Synod(Remote),
}

/// Who belongs to a cluster.
pub(crate) struct Listing {
    pub(crate) cluster: ClusterId,
    /// Where the members speak this client's protocol.
    pub(crate) store_urls: Vec<String>,
    /// Where they serve the etcd API and the admin API.
    pub(crate) client_urls: Vec<String>,
}

impl OutsideStore {
    pub(crate) fn ports(&self) -> Ports {
        match &self.client {
            StoreClient::Etcd(store) => ports(store.clone()),
            StoreClient::Synod(store) => ports(store.clone()),
        }
    }

    /// The members that a quorum agrees on. A member that is cut off would list those of long ago.
    pub(crate) async fn listing(&self) -> Result<Listing, Error> {
        match &self.client {
            StoreClient::Etcd(store) => {
                let (cluster, members) = store.listing(Consistency::Linearizable).await?;
                // Etcd's learners accept connections and refuse nearly every call.
                let voters = members.into_iter().filter(|member| !member.is_learner);
                let client_urls: Vec<_> = voters.flat_map(|member| member.client_urls).collect();
                Ok(Listing { cluster, store_urls: client_urls.clone(), client_urls })
            }
            StoreClient::Synod(store) => {
                let members = store.members(Consistency::Linearizable).await?;
                let mut native = synod_member::native_urls(store).await?;
                let store_urls = members.iter().filter_map(|member| native.remove(&member.id));
                Ok(Listing {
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
