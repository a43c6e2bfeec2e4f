//! Changes the peer addresses of a stopped member.
//!
//! An address change normally goes through the log. If a majority has moved at once, there is no
//! quorum to commit it, so each member must be updated offline.

use std::io;
use std::path::Path;

use synod_base::MemberId;
use synod_sys::lock::{self, LockFile};
use thiserror::Error as ThisError;

use crate::addresses::{AddressFile, KnownPeer, KnownPeers};
use crate::bootstrap::InitialCluster;
use crate::url::is_same_address;

/// An error from [`readdress`]. No address was changed.
#[derive(Debug, ThisError)]
pub enum ReaddressError {
    #[error("several members are called {0}; use an id")]
    AmbiguousName(String),
    #[error("failed to read or write the members' addresses")]
    AddressFile(#[from] io::Error),
    #[error(transparent)]
    Lock(#[from] lock::Error),
    #[error("two members would be reached at {0}")]
    DuplicateUrl(String),
    #[error(
        "this directory knows no member {selector}; name one by its name, id or former URL: \
         {known}"
    )]
    UnknownMember { selector: String, known: String },
}

/// A member's address as stored in a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAddress {
    pub id: MemberId,
    /// Empty if the directory has not recorded it.
    pub name: String,
    pub peer_urls: Vec<String>,
}

/// Sets new peer URLs in the data directory `path`, and returns the addresses of all members.
/// `moves` selects each member by name, id or previous URL.
///
/// # Errors
/// Fails if the member is running, if `moves` does not match the members, or on an I/O error.
pub fn readdress(
    path: &Path,
    moves: &InitialCluster,
) -> Result<Vec<MemberAddress>, ReaddressError> {
    let _lock = LockFile::acquire(&path.join("lock"))?;
    let file = AddressFile::new(path);
    let old_peers = file.read_peers()?.unwrap_or_default();
    let mut peers = old_peers.clone();
    for (selector, urls) in moves.members() {
        peers.entry(find_member(&old_peers, selector)?).and_modify(|peer| peer.move_to(urls));
    }
    if let Some(url) = duplicate_url(&peers) {
        return Err(ReaddressError::DuplicateUrl(url.clone()));
    }
    file.write_peers(&peers)?;
    let entries = peers.into_iter();
    Ok(entries
        .map(|(id, KnownPeer { name, peer_urls, .. })| MemberAddress { id, name, peer_urls })
        .collect())
}

fn find_member(peers: &KnownPeers, selector: &str) -> Result<MemberId, ReaddressError> {
    let id = u64::from_str_radix(selector, 16).ok().map(MemberId::new);
    let mut matching = peers.iter().filter(|(member, peer)| {
        let has_url = peer.peer_urls.iter().any(|url| is_same_address(url, selector));
        peer.name == selector || Some(**member) == id || has_url
    });
    match (matching.next(), matching.next()) {
        (Some((member, _)), None) => Ok(*member),
        (Some(_), Some(_)) => Err(ReaddressError::AmbiguousName(selector.to_owned())),
        (None, _) => {
            let known = peers.iter().map(|(member, peer)| {
                let description = format!("{} {member} {}", peer.name, peer.peer_urls.join(" "));
                description.trim().to_owned()
            });
            let known = known.collect::<Vec<_>>().join(", ");
            Err(ReaddressError::UnknownMember { selector: selector.to_owned(), known })
        }
    }
}

/// Returns a URL that two members share, if any.
fn duplicate_url(peers: &KnownPeers) -> Option<&String> {
    let urls =
        || peers.iter().flat_map(|(id, peer)| peer.peer_urls.iter().map(move |url| (id, url)));
    let duplicate = urls().find(|(id, url)| {
        urls().any(|(other_id, other_url)| other_id != *id && is_same_address(other_url, url))
    });
    duplicate.map(|(_, url)| url)
}
