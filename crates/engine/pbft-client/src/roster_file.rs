//! The roster as a TOML file: the root of trust for every member, client and verifier.
//!
//! ```toml
//! cluster = "ledger"
//! handovers = []       # written by `synod roster export`
//!
//! [member.north]
//! key = "<64 hexadecimal digits>"
//! peer = "north.example:2380"
//! client = "north.example:7979"
//! operator = "North Ltd"
//!
//! [client.billing]
//! key = "<64 hexadecimal digits>"
//! access = "write"
//! ```
//!
//! The tables always list the founding roster, since its digest is the cluster's identity. Each
//! later roster is in a handover: a certificate signed by a quorum of the roster before it.

mod parse;
mod write;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use synod_crypto::Ed25519;
use synod_pbft::{EpochChain, Handover, Roster, RosterClient, RosterError, RosterMember};
use thiserror::Error as ThisError;

pub use write::write_roster;

/// A parsed roster file. Only [`epochs`](Self::epochs) enforces PBFT's member count, because the
/// file also serves to verify the receipts of a Raft cluster of any size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RosterFile {
    path: PathBuf,
    cluster: String,
    members: Vec<RosterMember>,
    clients: Vec<RosterClient>,
    handovers: Vec<Handover>,
}

/// A roster file is unreadable or invalid.
#[derive(Debug, ThisError)]
pub enum RosterFileError {
    #[error("{}: {problem}", path.display())]
    DuplicateAddress { path: PathBuf, problem: String },
    #[error(
        "{}: handover {number} is not signed by a quorum of the roster before it; the tables must \
         list the founders unchanged, as `synod roster export` writes them",
        path.display()
    )]
    InvalidHandover { path: PathBuf, number: usize },
    #[error("{}:{line}: {problem}", path.display())]
    Parse { path: PathBuf, line: usize, problem: String },
    #[error("cannot read the roster {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{}: {problem}", path.display())]
    InvalidRoster { path: PathBuf, problem: RosterError },
}

/// Reads the founding roster of a PBFT store and the later rosters that the file proves.
///
/// # Errors
/// Fails if [`RosterFile::read`] or [`RosterFile::epochs`] fails, or the newest roster lists an
/// address twice.
pub fn read_roster(path: &Path) -> Result<EpochChain, RosterFileError> {
    let epochs = RosterFile::read(path)?.epochs()?;
    match duplicate_address(&epochs.current().roster) {
        Some(problem) => Err(RosterFileError::DuplicateAddress { path: path.to_owned(), problem }),
        None => Ok(epochs),
    }
}

/// Returns an error message if the roster lists an address twice, since only one listener can bind
/// it.
#[must_use]
pub fn duplicate_address(roster: &Roster) -> Option<String> {
    let mut listeners = BTreeMap::new();
    for member in roster.members() {
        for (kind, address) in [("peer", &member.peer_address), ("client", &member.client_address)]
        {
            let listener = format!("the {kind} address of {}", member.name);
            if let Some(first) = listeners.insert(address.to_lowercase(), listener.clone()) {
                return Some(format!(
                    "{address} is both {first} and {listener}: give each its own"
                ));
            }
        }
    }
    None
}

impl RosterFile {
    /// # Errors
    /// Fails if the file cannot be read or [`parse`](Self::parse) fails.
    pub fn read(path: &Path) -> Result<Self, RosterFileError> {
        let text = std::fs::read_to_string(path)
            .map_err(|source| RosterFileError::Read { path: path.to_owned(), source })?;
        Self::parse(path, &text)
    }

    /// Parses `text`. `path` is used only in errors.
    ///
    /// # Errors
    /// Fails if the text is invalid or contains a weak or duplicate key.
    pub fn parse(path: &Path, text: &str) -> Result<Self, RosterFileError> {
        parse::parse_file(path, text).map_err(|error| RosterFileError::Parse {
            path: path.to_owned(),
            line: 1 + text.bytes().take(error.offset).filter(|byte| *byte == b'\n').count(),
            problem: error.problem,
        })
    }

    /// Returns the founding members, sorted by name. There is at least one, and each has its own
    /// key.
    #[must_use]
    pub fn members(&self) -> &[RosterMember] {
        &self.members
    }

    pub(crate) fn has_handovers(&self) -> bool {
        !self.handovers.is_empty()
    }

    /// Verifies the handovers and returns the resulting chain of rosters.
    ///
    /// # Errors
    /// Fails if PBFT does not support the number of members, or a handover is invalid.
    pub fn epochs(&self) -> Result<EpochChain, RosterFileError> {
        let path = || self.path.clone();
        let founders =
            Roster::new(self.cluster.clone(), self.members.clone(), self.clients.clone())
                .map_err(|problem| RosterFileError::InvalidRoster { path: path(), problem })?;
        let mut epochs = EpochChain::new(founders);
        match self.handovers.iter().position(|handover| !epochs.extend(&Ed25519, handover)) {
            Some(index) => {
                Err(RosterFileError::InvalidHandover { path: path(), number: index + 1 })
            }
            None => Ok(epochs),
        }
    }
}

#[cfg(test)]
mod tests;
