//! Persists the known incarnations in the data directory, and collects the peers' exclusion
//! reports.
//!
//! An incarnation is the random id of a member's data directory, so a new one reveals lost data. A
//! member is *excluded* if it was removed or has lost its data. A peer reports that by rejecting
//! the member's handshake.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

use synod_base::MemberId;
use synod_peer_identity::{
    ExclusionReason, ExclusionReports, Incarnation, KnownIncarnations, LocalMembership,
    PeerAdmission, RollbackError,
};
use synod_sys::file::{Durability, replace};

use crate::handshake::HandshakeRejection;

const FILE_NAME: &str = "incarnations";

/// The incarnations of this member and of every peer that it has connected with.
#[derive(Debug)]
pub(crate) struct IncarnationStore {
    member: MemberId,
    own_incarnation: Incarnation,
    file: Option<PathBuf>,
    /// Mirrors the file.
    known: Mutex<KnownIncarnations>,
    reports: Mutex<ExclusionReports>,
    /// Peers that were rejected for missing data, and have not been accepted since.
    rejected_peers: Mutex<BTreeSet<MemberId>>,
}

impl IncarnationStore {
    /// Loads the incarnations from `directory`, and durably creates the member's own if it has
    /// none. Without a directory, nothing is persisted.
    pub(crate) fn open(member: MemberId, directory: Option<&Path>) -> io::Result<Self> {
        let file = directory.map(|directory| directory.join(FILE_NAME));
        let stored = file.as_deref().map_or_else(|| Ok(BTreeMap::new()), read)?;
        let is_known = stored.contains_key(&member);
        let random = u64::from_le_bytes(synod_sys::random::bytes()?);
        let known = KnownIncarnations::new(member, stored, Incarnation::from_random(random));
        let own = known.local_incarnation();
        if let Some(exclusion) = own.exclusion() {
            return Err(io::Error::other(HandshakeRejection::excluded(member, exclusion)));
        }
        if !is_known {
            write(file.as_deref(), &known)?;
        }
        Ok(Self {
            member,
            own_incarnation: own,
            file,
            known: Mutex::new(known),
            reports: Mutex::default(),
            rejected_peers: Mutex::default(),
        })
    }

    /// Returns the id of the local member.
    pub(crate) fn member(&self) -> MemberId {
        self.member
    }

    pub(crate) fn own_incarnation(&self) -> Incarnation {
        self.own_incarnation
    }

    pub(crate) fn get(&self, member: MemberId) -> Option<Incarnation> {
        self.known().get(member)
    }

    /// Checks an inbound peer, which has recorded `expected` as this member's incarnation. If that
    /// differs, the rejection names this member instead of the peer.
    pub(crate) fn check_peer(
        &self,
        peer: MemberId,
        incarnation: Incarnation,
        expected: Option<Incarnation>,
    ) -> Result<(), HandshakeRejection> {
        let result = self.known().check_peer(peer, incarnation, expected);
        match result {
            PeerAdmission::Known => Ok(()),
            PeerAdmission::New => self.verify_or_record(peer, incarnation),
            PeerAdmission::Rejected(exclusion) => Err(self.reject(peer, exclusion)),
            PeerAdmission::ClaimsExclusion(exclusion) => {
                self.reports().on_claim(peer, exclusion);
                Err(HandshakeRejection::excluded(self.member, exclusion))
            }
        }
    }

    /// Checks `member` against its recorded incarnation. An unknown member is persisted before this
    /// returns, and so before any of its messages is processed. That costs one sync per member.
    pub(crate) fn verify_or_record(
        &self,
        member: MemberId,
        incarnation: Incarnation,
    ) -> Result<(), HandshakeRejection> {
        let mut known = self.known();
        match known.verify(member, incarnation) {
            Ok(true) => return Ok(()),
            Ok(false) => known.insert(member, incarnation),
            Err(exclusion) => return Err(self.reject(member, exclusion)),
        }
        write(self.file.as_deref(), &known).map_err(|error| {
            known.forget(member);
            HandshakeRejection::Other(format!("failed to save the peer's incarnation: {error}"))
        })
    }

    fn reject(&self, peer: MemberId, exclusion: ExclusionReason) -> HandshakeRejection {
        let rejection = HandshakeRejection::excluded(peer, exclusion);
        self.record_rejection(&rejection);
        rejection
    }

    /// Records a peer that is rejected for missing data, for `synod doctor`.
    pub(crate) fn record_rejection(&self, rejection: &HandshakeRejection) {
        if let HandshakeRejection::RolledBack(RollbackError { member, .. })
        | HandshakeRejection::Replaced(member) = rejection
            && *member != self.member
        {
            self.rejected_peers().insert(*member);
        }
    }

    pub(crate) fn rejected_peers(&self) -> MutexGuard<'_, BTreeSet<MemberId>> {
        self.rejected_peers.lock().expect("lock poisoned")
    }

    /// Marks `members` as removed, except the local member, which learns of its removal only from
    /// its peers.
    pub(crate) fn mark_removed(&self, members: &BTreeSet<MemberId>) {
        let mut known = self.known();
        if known.mark_removed(members) {
            self.save(&known);
        }
    }

    pub(crate) fn removed(&self) -> BTreeSet<MemberId> {
        let known = self.known();
        let removed = known
            .iter()
            .filter(|(_, incarnation)| incarnation.exclusion() == Some(ExclusionReason::Removed));
        removed.map(|(member, _)| member).collect()
    }

    /// Records whether a dialed `peer` considers this member excluded.
    pub(crate) fn on_response(&self, peer: MemberId, exclusion: Option<ExclusionReason>) {
        self.reports().on_response(peer, exclusion);
    }

    /// Returns a rejection if the reports prove that this member is excluded. Its directory then
    /// never opens again.
    pub(crate) fn check_exclusion(
        &self,
        local: &LocalMembership<'_>,
    ) -> Option<HandshakeRejection> {
        let exclusion = self.reports().decide(local)?;
        let mut known = self.known();
        if known.exclude_self(exclusion) {
            self.save(&known);
        }
        Some(HandshakeRejection::excluded(self.member, exclusion))
    }

    /// Marks this member as rolled back. Its directory then never opens again.
    pub(crate) fn mark_self_replaced(&self) {
        let mut known = self.known();
        if known.exclude_self(ExclusionReason::Replaced) {
            self.save(&known);
        }
    }

    /// Persists an exclusion. If the write fails, the exclusion still holds for this process.
    fn save(&self, known: &KnownIncarnations) {
        if let Err(error) = write(self.file.as_deref(), known) {
            tracing::warn!(%error, "failed to save the excluded members");
        }
    }

    fn known(&self) -> MutexGuard<'_, KnownIncarnations> {
        self.known.lock().expect("lock poisoned")
    }

    fn reports(&self) -> MutexGuard<'_, ExclusionReports> {
        self.reports.lock().expect("lock poisoned")
    }
}

/// Returns the error message if `directory` records that `member` was excluded by its peers.
///
/// # Errors
/// Fails if the directory cannot be read.
pub fn stored_rejection(member: MemberId, directory: &Path) -> io::Result<Option<String>> {
    let exclusion = read(&directory.join(FILE_NAME))?.get(&member).and_then(|own| own.exclusion());
    Ok(exclusion.map(|exclusion| HandshakeRejection::excluded(member, exclusion).to_string()))
}

/// Parses the file, which has one member id and incarnation per line, in hex.
fn read(file: &Path) -> io::Result<BTreeMap<MemberId, Incarnation>> {
    let text = match fs::read_to_string(file) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        Err(error) => return Err(error),
    };
    let parse_hex = |text: &str| u64::from_str_radix(text, 16).ok();
    let parse = |line: &str| {
        let (member, incarnation) = line.split_once(' ')?;
        Some((MemberId::new(parse_hex(member)?), Incarnation::new(parse_hex(incarnation)?)))
    };
    let invalid = |line| {
        io::Error::other(format!("invalid line {line:?}: expected a member id and an incarnation"))
    };
    text.lines().map(|line| parse(line).ok_or_else(|| invalid(line))).collect()
}

fn write(file: Option<&Path>, known: &KnownIncarnations) -> io::Result<()> {
    let Some(file) = file else { return Ok(()) };
    let line = |(member, incarnation): (MemberId, Incarnation)| {
        format!("{member} {:016x}\n", incarnation.get())
    };
    let text: String = known.iter().map(line).collect();
    replace(file, text.as_bytes(), Durability::Durable)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: MemberId = MemberId::new(1);
    const OTHER: MemberId = MemberId::new(2);
    const FIRST: Incarnation = Incarnation::new(7);
    const SECOND: Incarnation = Incarnation::new(8);

    #[test]
    fn persists_first_incarnation_and_exclusions() {
        let directory = tempfile::tempdir().unwrap();
        let open = || IncarnationStore::open(OWN, Some(directory.path()));
        let first = open().unwrap();
        assert_eq!(first.get(OTHER), None);
        first.verify_or_record(OTHER, FIRST).unwrap();
        for store in [&first, &open().unwrap()] {
            assert_eq!(
                (store.own_incarnation(), store.get(OTHER)),
                (first.own_incarnation(), Some(FIRST))
            );
            assert_eq!(store.verify_or_record(OTHER, FIRST), Ok(()));
            assert_eq!(
                store.verify_or_record(OTHER, SECOND),
                Err(HandshakeRejection::Replaced(OTHER))
            );
            assert_eq!(*store.rejected_peers(), BTreeSet::from([OTHER]));
        }
        first.mark_removed(&BTreeSet::from([OWN, OTHER]));
        for store in [&first, &open().unwrap()] {
            for incarnation in [FIRST, Incarnation::tombstone(ExclusionReason::Removed)] {
                assert_eq!(
                    store.verify_or_record(OTHER, incarnation),
                    Err(HandshakeRejection::Removed(OTHER))
                );
            }
        }
        let voters = [OWN, OTHER];
        let local = LocalMembership {
            member: OWN,
            voters: &voters,
            is_log_empty: false,
            is_first_start: false,
        };
        assert_eq!(first.check_exclusion(&local), None);
        for (exclusion, reason) in [
            (ExclusionReason::Replaced, "was lost or replaced"),
            (ExclusionReason::Removed, "was removed"),
        ] {
            first.on_response(OTHER, Some(exclusion));
            assert_eq!(
                first.check_exclusion(&local),
                Some(HandshakeRejection::excluded(OWN, exclusion))
            );
            assert!(open().unwrap_err().to_string().contains(reason));
        }
        fs::remove_file(directory.path().join(FILE_NAME)).unwrap();
        assert_ne!(open().unwrap().own_incarnation(), first.own_incarnation());
        fs::write(directory.path().join(FILE_NAME), "1 x").unwrap();
        assert!(open().is_err());
    }

    #[test]
    fn rejects_peer_if_save_fails() {
        let directory = tempfile::tempdir().unwrap();
        let store = IncarnationStore::open(OWN, Some(directory.path())).unwrap();
        directory.close().unwrap();
        assert!(matches!(store.verify_or_record(OTHER, FIRST), Err(HandshakeRejection::Other(_))));
        assert_eq!(store.get(OTHER), None);
    }
}
