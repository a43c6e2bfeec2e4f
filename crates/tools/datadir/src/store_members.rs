//! What a data directory has learned of the cluster that keeps its apps. Only the daemon writes the file.

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use synod_base::ClusterId;
use synod_dial::LearnedUrls;
use synod_sys::file::{Durability, replace};

use crate::data_dir::DataDir;
use crate::store_url::StoreUrl;

/// The members of a store, as they were listed last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreMembers {
    /// The URL that the daemon uses. The rest says nothing about any other store.
    pub store: String,
    /// The cluster's id, in hexadecimal.
    pub cluster: String,
    /// Where the members speak the store's protocol.
    pub store_urls: Vec<String>,
    /// Where commands reach them.
    pub client_urls: Vec<String>,
    /// The address that answered. The next daemon begins there, and does not wait for machines that are gone.
    pub reached: Option<String>,
}

impl StoreMembers {
    /// What is known of this store. Without a readable file nothing is, and the named addresses have to do.
    pub fn load(data_dir: &DataDir, url: &StoreUrl) -> Option<Self> {
        let path = data_dir.store_members();
        let read = || -> Result<Option<Self>> {
            Ok(DataDir::read_trusted(&path)?.as_deref().map(serde_json::from_str).transpose()?)
        };
        let known = read().unwrap_or_else(|error| {
            tracing::warn!(file = %path.display(), %error, "the store's members are learned anew");
            None
        });
        known.filter(|known| known.store == url.to_string())
    }

    pub fn write(&self, data_dir: &DataDir) -> Result<()> {
        let path = data_dir.store_members();
        replace(&path, &serde_json::to_vec_pretty(self)?, Durability::Durable)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    pub fn cluster(&self) -> Option<ClusterId> {
        u64::from_str_radix(&self.cluster, 16).ok().map(ClusterId::new)
    }

    pub(crate) fn for_store(&self) -> Option<LearnedUrls> {
        Some(LearnedUrls { cluster: self.cluster()?, urls: self.store_urls.clone() })
    }

    pub fn for_commands(&self) -> Option<LearnedUrls> {
        Some(LearnedUrls { cluster: self.cluster()?, urls: self.client_urls.clone() })
    }
}
