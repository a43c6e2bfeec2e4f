//! Telling a stopped member where its peers are now.
//!
//! A change of addresses normally goes through the log. If most members have moved at once, there is no quorum to
//! write it, so each member has to be told by itself.

use std::io;
use std::path::Path;

use synod_base::MemberId;
use synod_sys::lock::{self, LockFile};
use thiserror::Error as ThisError;

use crate::addresses::{AddressFile, Peer, Peers};
use crate::beginning::InitialCluster;
use crate::url::is_same_place;

/// Why addresses were not changed. All of them are as they were.
#[derive(Debug, ThisError)]
pub enum ReaddressError {
    #[error("several members are called {0}; use an id")]
    Ambiguous(String),
    #[error("the members' addresses can't be read or written")]
    File(#[from] io::Error),
    #[error(transparent)]
    Lock(#[from] lock::Error),
    #[error("two members would be reached at {0}")]
    Taken(String),
    #[error(
        "this directory knows no member {word}; name one by its name, id or former URL: {known}"
    )]
    Unknown { word: String, known: String },
}

/// A member, and where a data directory looks for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Whereabouts {
    pub id: MemberId,
    /// Empty where the directory has not noted it.
    pub name: String,
    pub peer_urls: Vec<String>,
}

/// Gives members new peer URLs in the data directory `path`, and answers where all members are looked for now.
/// `moves` names each by its name, its id or a URL that it had.
///
/// # Errors
/// When the member runs, `moves` does not fit the members, or the disk refuses.
pub fn readdress(path: &Path, moves: &InitialCluster) -> Result<Vec<Whereabouts>, ReaddressError> {
    let _lock = LockFile::acquire(&path.join("lock"))?;
    let file = AddressFile::new(path);
    let before = file.read_peers()?.unwrap_or_default();
    let mut peers = before.clone();
    for (word, urls) in moves.members() {
        peers.entry(find(&before, word)?).and_modify(|peer| peer.move_to(urls));
    }
    if let Some(url) = shared_url(&peers) {
        return Err(ReaddressError::Taken(url.clone()));
    }
    file.write_peers(&peers)?;
    let each = peers.into_iter();
    Ok(each.map(|(id, Peer { name, peer_urls, .. })| Whereabouts { id, name, peer_urls }).collect())
}

fn find(peers: &Peers, word: &str) -> Result<MemberId, ReaddressError> {
    let id = u64::from_str_radix(word, 16).ok().map(MemberId::new);
    let mut meant = peers.iter().filter(|(member, peer)| {
        let was_there = peer.peer_urls.iter().any(|url| is_same_place(url, word));
        peer.name == word || Some(**member) == id || was_there
    });
    match (meant.next(), meant.next()) {
        (Some((member, _)), None) => Ok(*member),
        (Some(_), Some(_)) => Err(ReaddressError::Ambiguous(word.to_owned())),
        (None, _) => {
            let known = peers.iter().map(|(member, peer)| {
                let told = format!("{} {member} {}", peer.name, peer.peer_urls.join(" "));
                told.trim().to_owned()
            });
            let known = known.collect::<Vec<_>>().join(", ");
            Err(ReaddressError::Unknown { word: word.to_owned(), known })
        }
    }
}

/// A URL at which two members would be looked for.
fn shared_url(peers: &Peers) -> Option<&String> {
    let urls =
        || peers.iter().flat_map(|(id, peer)| peer.peer_urls.iter().map(move |url| (id, url)));
    let shared =
        urls().find(|(id, url)| urls().any(|(by, at)| by != *id && is_same_place(at, url)));
    shared.map(|(_, url)| url)
}
