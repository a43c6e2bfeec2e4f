//! The cached member list of an external store. Only the daemon writes the file.

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use synod_base::ClusterId;
use synod_dial::LearnedUrls;
use synod_sys::file::{Durability, replace};

use crate::data_dir::DataDir;
use crate::store_url::StoreUrl;

/// The most recently listed members of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreMembers {
    /// The URL that the daemon uses. The other fields are valid only for it.
    pub store: String,
    /// The cluster's id, in hexadecimal.
    pub cluster: String,
    /// The members' URLs for the store protocol.
    pub store_urls: Vec<String>,
    /// The members' URLs for CLI commands.
    pub client_urls: Vec<String>,
    /// The last address that responded. The next daemon tries it first, to avoid waiting for
    /// removed machines.
    pub reached: Option<String>,
}

impl StoreMembers {
    /// Reads the cached members of `url`. On `None`, callers use only the addresses in the URL.
    pub fn load(data_dir: &DataDir, url: &StoreUrl) -> Option<Self> {
        let path = data_dir.store_members();
        let read = || -> Result<Option<Self>> {
            Ok(DataDir::read_trusted(&path)?.as_deref().map(serde_json::from_str).transpose()?)
        };
        let cached = read().unwrap_or_else(|error| {
            tracing::warn!(file = %path.display(), %error, "failed to read the cached store members; rediscovering them");
            None
        });
        cached.filter(|cached| cached.store == url.to_string())
    }

    pub fn write(&self, data_dir: &DataDir) -> Result<()> {
        let path = data_dir.store_members();
        replace(&path, &serde_json::to_vec_pretty(self)?, Durability::Durable)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    pub fn cluster(&self) -> Option<ClusterId> {
        u64::from_str_radix(&self.cluster, 16).ok().map(ClusterId::new)
    }

    pub(crate) fn learned_store_urls(&self) -> Option<LearnedUrls> {
        Some(LearnedUrls { cluster: self.cluster()?, urls: self.store_urls.clone() })
    }

    pub fn learned_client_urls(&self) -> Option<LearnedUrls> {
        Some(LearnedUrls { cluster: self.cluster()?, urls: self.client_urls.clone() })
    }
}
