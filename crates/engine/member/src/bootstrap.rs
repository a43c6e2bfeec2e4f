//! The initial configuration of a member with an empty data directory.
//!
//! The members of a new cluster agree on their ids without communicating: every id is derived from
//! the cluster token and the peer URLs, which all members are given.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use synod_base::{ClusterId, MemberId, checksum, encode_to_vec};
use synod_replica::{BootstrapConfig, Membership, StoreIdentity};
use thiserror::Error as ThisError;

use crate::url::check_url;

/// The peer URLs of each member.
pub type PeerAddresses = Vec<(MemberId, Vec<String>)>;

/// The identity, membership and peer addresses that a new member starts with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterBootstrap {
    pub(crate) config: BootstrapConfig,
    pub(crate) addresses: PeerAddresses,
}

impl ClusterBootstrap {
    /// Configures a single-member cluster with random ids.
    ///
    /// # Errors
    /// Fails if the system's random source is unavailable.
    pub fn single_member() -> io::Result<Self> {
        let (cluster, member) = (ClusterId::new(random_id()?), MemberId::new(random_id()?));
        let identity = StoreIdentity { cluster, member };
        let config = BootstrapConfig { identity, membership: Membership::new([member]) };
        Ok(Self { config, addresses: PeerAddresses::new() })
    }

    #[must_use]
    pub fn identity(&self) -> StoreIdentity {
        self.config.identity
    }

    #[must_use]
    pub fn addresses(&self) -> &PeerAddresses {
        &self.addresses
    }

    /// Configures a member that was added to a running cluster, whose members are reached at
    /// `addresses`.
    #[must_use]
    pub fn joining(identity: StoreIdentity, addresses: PeerAddresses) -> Self {
        Self { config: BootstrapConfig { identity, membership: Membership::default() }, addresses }
    }
}

/// Returns a random id other than zero, which means "no member".
pub(crate) fn random_id() -> io::Result<u64> {
    synod_sys::random::bytes().map(|bytes| u64::from_le_bytes(bytes).max(1))
}

/// The members of a new cluster, as given to each of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialCluster {
    token: String,
    /// Peer URLs by name.
    members: BTreeMap<String, BTreeSet<String>>,
}

/// An invalid description of a new cluster.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
#[non_exhaustive]
pub enum InitialClusterError {
    #[error("{0:?} is not NAME=URL; members are written n1=http://10.0.0.1:2380,n2=...")]
    InvalidPair(String),
    /// The member to start is not listed.
    #[error("member {name:?} is not among the members of the new cluster: {known}")]
    UnknownMember {
        name: String,
        /// The listed names, separated by commas.
        known: String,
    },
    #[error("{0}")]
    InvalidUrl(String),
    #[error("{0} is given for two members")]
    DuplicateUrl(String),
}

impl InitialCluster {
    /// Parses `n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380`. A name is repeated for each of its
    /// URLs. The token distinguishes clusters that have the same members.
    ///
    /// # Errors
    /// Fails if an item is not `name=url`, or a URL is invalid or duplicated.
    pub fn parse(token: &str, text: &str) -> Result<Self, InitialClusterError> {
        let mut members = BTreeMap::<String, BTreeSet<String>>::new();
        let mut seen = BTreeSet::new();
        for pair in text.split(',').map(str::trim).filter(|pair| !pair.is_empty()) {
            let (name, url) = pair
                .split_once('=')
                .filter(|(name, _)| !name.is_empty())
                .ok_or_else(|| InitialClusterError::InvalidPair(pair.to_owned()))?;
            check_url(url).map_err(|error| InitialClusterError::InvalidUrl(error.to_string()))?;
            if !seen.insert(url) {
                return Err(InitialClusterError::DuplicateUrl(url.to_owned()));
            }
            members.entry(name.to_owned()).or_default().insert(url.to_owned());
        }
        if members.is_empty() {
            return Err(InitialClusterError::InvalidPair(text.to_owned()));
        }
        Ok(Self { token: token.to_owned(), members })
    }

    /// Returns each member's name and peer URLs.
    pub fn members(&self) -> impl Iterator<Item = (&str, Vec<String>)> {
        self.members.iter().map(|(name, urls)| (name.as_str(), urls.iter().cloned().collect()))
    }

    /// Returns the initial configuration of the member called `name`.
    ///
    /// # Errors
    /// Fails if no member has that name.
    pub fn bootstrap_config(&self, name: &str) -> Result<ClusterBootstrap, InitialClusterError> {
        let Some(urls) = self.members.get(name) else {
            let known = self.members.keys().cloned().collect::<Vec<_>>().join(", ");
            return Err(InitialClusterError::UnknownMember { name: name.to_owned(), known });
        };
        let ids: Vec<MemberId> = self.members.values().map(|urls| self.member_id(urls)).collect();
        let identity =
            StoreIdentity { cluster: self.cluster_id(&ids), member: self.member_id(urls) };
        let addresses = ids.iter().copied().zip(self.members().map(|(_, urls)| urls)).collect();
        Ok(ClusterBootstrap {
            config: BootstrapConfig { identity, membership: Membership::new(ids) },
            addresses,
        })
    }

    fn member_id(&self, urls: &BTreeSet<String>) -> MemberId {
        let urls: Vec<String> = urls.iter().cloned().collect();
        MemberId::new(checksum(1, &encode_to_vec(&(self.token.clone(), urls))).max(1))
    }

    fn cluster_id(&self, ids: &[MemberId]) -> ClusterId {
        let mut ids = ids.to_vec();
        ids.sort_unstable();
        ClusterId::new(checksum(2, &encode_to_vec(&(self.token.clone(), ids))).max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THREE_MEMBERS: &str = "n1=http://a:1,n2=http://b:1,n3=http://c:1,n3=http://c:2";

    #[test]
    fn ids_ignore_member_order() {
        let one = InitialCluster::parse("token", THREE_MEMBERS).unwrap();
        let reordered = "n3=http://c:2,n2=http://b:1, n3=http://c:1,n1=http://a:1";
        let other = InitialCluster::parse("token", reordered).unwrap();
        let mut ids = BTreeSet::new();
        for name in ["n1", "n2", "n3"] {
            let bootstrap = one.bootstrap_config(name).unwrap();
            assert_eq!(bootstrap, other.bootstrap_config(name).unwrap());
            assert_eq!(bootstrap.config.identity.cluster, one.cluster_id(&member_ids(&one)));
            assert_eq!(bootstrap.addresses.len(), 3);
            ids.insert(bootstrap.config.identity.member);
        }
        assert_eq!(ids.into_iter().collect::<Vec<_>>(), sorted(member_ids(&one)));
    }

    #[test]
    fn cluster_id_depends_on_token_and_members() {
        let identity = |token, text: &str| {
            InitialCluster::parse(token, text)
                .unwrap()
                .bootstrap_config("n1")
                .unwrap()
                .config
                .identity
        };
        let one = identity("token", THREE_MEMBERS);
        assert_ne!(identity("other", THREE_MEMBERS).cluster, one.cluster);
        assert_ne!(identity("other", THREE_MEMBERS).member, one.member);
        let two = identity("token", "n1=http://a:1,n2=http://b:1");
        assert_eq!((two.member, two.cluster == one.cluster), (one.member, false));
    }

    /// Ids are stored on disk, and a member with an empty directory derives them again.
    #[test]
    fn ids_never_change() {
        let one = InitialCluster::parse("synod", "n1=http://127.0.0.1:2380").unwrap();
        let identity = one.bootstrap_config("n1").unwrap().config.identity;
        assert_eq!(identity.member.to_string(), "fffe009e53f9ea79");
        assert_eq!(identity.cluster.to_string(), "298a8d86978e6345");
    }

    #[test]
    fn errors_name_the_invalid_part() {
        for (text, part) in [
            ("", "NAME=URL"),
            ("n1", "\"n1\""),
            ("=http://a:1", "NAME=URL"),
            ("n1=a:1", "http://"),
            ("n1=http://a:1,n2=http://a:1", "http://a:1"),
        ] {
            let error = InitialCluster::parse("", text).expect_err(text).to_string();
            assert!(error.contains(part), "{text}: {error}");
        }
        let error =
            InitialCluster::parse("", THREE_MEMBERS).unwrap().bootstrap_config("n4").unwrap_err();
        assert!(error.to_string().contains("n1, n2, n3"), "{error}");
    }

    fn member_ids(cluster: &InitialCluster) -> Vec<MemberId> {
        cluster.members.values().map(|urls| cluster.member_id(urls)).collect()
    }

    fn sorted(mut ids: Vec<MemberId>) -> Vec<MemberId> {
        ids.sort_unstable();
        ids
    }
}
