//! Persists the peers' addresses in a file beside the log.
//!
//! The store also holds them. But after all members lose power, none knows which entries are
//! committed until a leader is elected, and the election needs the addresses.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use synod_base::MemberId;
use synod_sys::file::{Durability, replace};

use crate::bootstrap::PeerAddresses;
use crate::roster::MemberRecord;
use crate::url::is_same_address;

const FILE_NAME: &str = "peers.json";

#[derive(Clone, Debug)]
pub(crate) struct AddressFile(PathBuf);

pub(crate) type KnownPeers = BTreeMap<MemberId, KnownPeer>;

/// A member's last known name and addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KnownPeer {
    /// Empty until it is read from the store.
    pub(crate) name: String,
    pub(crate) peer_urls: Vec<String>,
    /// URLs that the operator has replaced. The store still lists them until the member has a
    /// quorum to update its record.
    pub(crate) former_urls: Vec<String>,
    /// The revision of the last `member update` seen for this member.
    pub(crate) update_revision: Option<u64>,
}

/// The stored form of a [`KnownPeer`].
#[derive(Serialize, Deserialize)]
struct StoredPeer {
    id: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    name: String,
    peer_urls: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    former_urls: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    updated: Option<u64>,
}

impl KnownPeer {
    /// Replaces the URLs at the operator's request.
    pub(crate) fn move_to(&mut self, urls: Vec<String>) {
        self.former_urls.append(&mut self.peer_urls);
        self.former_urls.retain(|former| !urls.iter().any(|url| is_same_address(url, former)));
        self.peer_urls = urls;
    }

    /// Applies the store's record. Ignores URLs that the operator has replaced, unless a later
    /// `member update` set them again.
    pub(crate) fn apply_record(&mut self, record: &MemberRecord) {
        if !record.name.is_empty() {
            self.name.clone_from(&record.name);
        }
        let is_former =
            |url: &String| self.former_urls.iter().any(|former| is_same_address(former, url));
        if record.updated > self.update_revision || !record.peer_urls.iter().any(is_former) {
            self.peer_urls.clone_from(&record.peer_urls);
            self.former_urls.clear();
        }
        self.update_revision = self.update_revision.max(record.updated);
    }
}

impl AddressFile {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self(data_dir.join(FILE_NAME))
    }

    /// Returns the stored addresses, or `None` if the file does not exist.
    pub(crate) fn read(&self) -> io::Result<Option<PeerAddresses>> {
        Ok(self.read_peers()?.as_ref().map(to_addresses))
    }

    pub(crate) fn write(&self, addresses: &PeerAddresses) -> io::Result<()> {
        self.write_peers(&from_addresses(addresses.iter().cloned()))
    }

    pub(crate) fn read_peers(&self) -> io::Result<Option<KnownPeers>> {
        let text = match fs::read(&self.0) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let entries: Vec<StoredPeer> = serde_json::from_slice(&text)?;
        let peer = |StoredPeer { id, name, peer_urls, former_urls, updated }| {
            let member = u64::from_str_radix(&id, 16);
            let member =
                member.map_err(|_| io::Error::other(format!("invalid member id {id:?}")))?;
            Ok((
                MemberId::new(member),
                KnownPeer { name, peer_urls, former_urls, update_revision: updated },
            ))
        };
        entries.into_iter().map(peer).collect::<io::Result<_>>().map(Some)
    }

    pub(crate) fn write_peers(&self, peers: &KnownPeers) -> io::Result<()> {
        let to_stored = |(id, peer): (&MemberId, &KnownPeer)| {
            let KnownPeer { name, peer_urls, former_urls, update_revision: updated } = peer.clone();
            StoredPeer { id: id.to_string(), name, peer_urls, former_urls, updated }
        };
        let entries: Vec<StoredPeer> = peers.iter().map(to_stored).collect();
        let text = serde_json::to_vec_pretty(&entries).expect("peers serialize to JSON");
        replace(&self.0, &text, Durability::Durable)
    }
}

pub(crate) fn to_addresses(peers: &KnownPeers) -> PeerAddresses {
    peers.iter().map(|(id, peer)| (*id, peer.peer_urls.clone())).collect()
}

/// Creates unnamed peers from their addresses.
pub(crate) fn from_addresses(
    addresses: impl IntoIterator<Item = (MemberId, Vec<String>)>,
) -> KnownPeers {
    let peer = |(id, peer_urls)| (id, KnownPeer { peer_urls, ..KnownPeer::default() });
    addresses.into_iter().map(peer).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_update_restores_former_url() {
        let (old, new) = (vec!["http://a:1".to_owned()], vec!["http://b:1".to_owned()]);
        let mut record =
            MemberRecord { peer_urls: old.clone(), updated: Some(5), ..MemberRecord::default() };
        let mut peer = KnownPeer::default();
        peer.apply_record(&record);
        peer.move_to(new.clone());
        peer.apply_record(&record);
        assert_eq!(peer.peer_urls, new);
        record.updated = Some(9);
        peer.apply_record(&record);
        assert_eq!(peer.peer_urls, old);
    }

    #[test]
    fn round_trips_and_reports_corruption() {
        let directory = tempfile::tempdir().unwrap();
        let file = AddressFile::new(directory.path());
        assert_eq!(file.read().unwrap(), None);
        let addresses = vec![(MemberId::new(0xab), vec!["http://a:1".to_owned()])];
        file.write(&addresses).unwrap();
        assert_eq!(file.read().unwrap(), Some(addresses));
        fs::write(directory.path().join(FILE_NAME), "[{}]").unwrap();
        assert!(file.read().is_err());
    }
}
