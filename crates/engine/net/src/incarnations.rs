//! Whom this member has met, kept in its data directory, and what the others say of it.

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

use crate::hello::Refusal;

const FILE_NAME: &str = "incarnations";

/// The incarnations of this member and of those that it has met.
#[derive(Debug)]
pub(crate) struct Incarnations {
    member: MemberId,
    own: Incarnation,
    file: Option<PathBuf>,
    /// As they are in the file.
    known: Mutex<KnownIncarnations>,
    opinions: Mutex<ExclusionReports>,
    /// Peers that were refused for missing data, and have not been accepted since.
    refused: Mutex<BTreeSet<MemberId>>,
}

impl Incarnations {
    /// Reads what `directory` holds. One that has no incarnation yet gets it, durably. Without a
    /// directory everything is forgotten with the process.
    pub(crate) fn open(member: MemberId, directory: Option<&Path>) -> io::Result<Self> {
        let file = directory.map(|directory| directory.join(FILE_NAME));
        let written = file.as_deref().map_or_else(|| Ok(BTreeMap::new()), read)?;
        let is_known = written.contains_key(&member);
        let random = u64::from_le_bytes(synod_sys::random::bytes()?);
        let known = KnownIncarnations::new(member, written, Incarnation::from_random(random));
        let own = known.own();
        if let Some(verdict) = own.exclusion() {
            return Err(io::Error::other(Refusal::of(member, verdict)));
        }
        if !is_known {
            write(file.as_deref(), &known)?;
        }
        Ok(Self {
            member,
            own,
            file,
            known: Mutex::new(known),
            opinions: Mutex::default(),
            refused: Mutex::default(),
        })
    }

    /// Whose they are.
    pub(crate) fn member(&self) -> MemberId {
        self.member
    }

    /// This member's own.
    pub(crate) fn own(&self) -> Incarnation {
        self.own
    }

    /// The one that was met of `member`, if any was.
    pub(crate) fn of(&self, member: MemberId) -> Option<Incarnation> {
        self.known().get(member)
    }

    /// Whether to talk to `caller`, who knows this member by `met`. One that takes it for another is
    /// refused in this member's own name.
    pub(crate) fn judge(
        &self,
        caller: MemberId,
        incarnation: Incarnation,
        met: Option<Incarnation>,
    ) -> Result<(), Refusal> {
        let judged = self.known().check_peer(caller, incarnation, met);
        match judged {
            PeerAdmission::Known => Ok(()),
            PeerAdmission::New => self.meet(caller, incarnation),
            PeerAdmission::Rejected(verdict) => Err(self.refuse(caller, verdict)),
            PeerAdmission::ClaimsExclusion(verdict) => {
                self.opinions().on_claim(caller, verdict);
                Err(Refusal::of(self.member, verdict))
            }
        }
    }

    /// Whether `member` is who it was. One that was never met is written down before this returns,
    /// so before anything that it says can count. That takes a sync, once per member.
    pub(crate) fn meet(&self, member: MemberId, met: Incarnation) -> Result<(), Refusal> {
        let mut known = self.known();
        match known.verify(member, met) {
            Ok(true) => return Ok(()),
            Ok(false) => known.insert(member, met),
            Err(verdict) => return Err(self.refuse(member, verdict)),
        }
        write(self.file.as_deref(), &known).map_err(|error| {
            known.forget(member);
            Refusal::Unfit(format!("whom it met can't be written down: {error}"))
        })
    }

    fn refuse(&self, peer: MemberId, verdict: ExclusionReason) -> Refusal {
        let refusal = Refusal::of(peer, verdict);
        self.record_refusal(&refusal);
        refusal
    }

    /// Records a peer that is refused for missing data, for `synod doctor`.
    pub(crate) fn record_refusal(&self, refusal: &Refusal) {
        if let Refusal::GoneBack(RollbackError { member, .. }) | Refusal::Replaced(member) = refusal
            && *member != self.member
        {
            self.refused().insert(*member);
        }
    }

    pub(crate) fn refused(&self) -> MutexGuard<'_, BTreeSet<MemberId>> {
        self.refused.lock().expect("no holder of the lock panics")
    }

    /// These members were removed. What this one is itself, the others tell it.
    pub(crate) fn remove(&self, members: &BTreeSet<MemberId>) {
        let mut known = self.known();
        if known.mark_removed(members) {
            self.note(&known);
        }
    }

    /// The members that are known to be removed.
    pub(crate) fn removed(&self) -> BTreeSet<MemberId> {
        let known = self.known();
        let removed =
            known.iter().filter(|(_, met)| met.exclusion() == Some(ExclusionReason::Removed));
        removed.map(|(member, _)| member).collect()
    }

    /// What `peer`, which was asked, says of this member.
    pub(crate) fn on_answer(&self, peer: MemberId, answer: Option<ExclusionReason>) {
        self.opinions().on_response(peer, answer);
    }

    /// Why this member is none any more, if it has to believe that. From then on its directory can't be
    /// opened.
    pub(crate) fn conclude(&self, standing: &LocalMembership<'_>) -> Option<Refusal> {
        let verdict = self.opinions().decide(standing)?;
        let mut known = self.known();
        if known.exclude_self(verdict) {
            self.note(&known);
        }
        Some(Refusal::of(self.member, verdict))
    }

    /// This member has gone back in time. From now on its directory can't be opened.
    pub(crate) fn give_up_as_replaced(&self) {
        let mut known = self.known();
        if known.exclude_self(ExclusionReason::Replaced) {
            self.note(&known);
        }
    }

    /// Holds for this process also where it can't be written.
    fn note(&self, known: &KnownIncarnations) {
        if let Err(error) = write(self.file.as_deref(), known) {
            tracing::warn!(%error, "who is no member any more can't be written down");
        }
    }

    fn known(&self) -> MutexGuard<'_, KnownIncarnations> {
        self.known.lock().expect("nobody panics with it")
    }

    fn opinions(&self) -> MutexGuard<'_, ExclusionReports> {
        self.opinions.lock().expect("nobody panics with it")
    }
}

/// Why `member` does not start from `directory` any more, if the others have refused it there.
///
/// # Errors
/// When the directory can't be read.
pub fn refusal(member: MemberId, directory: &Path) -> io::Result<Option<String>> {
    let verdict = read(&directory.join(FILE_NAME))?.get(&member).and_then(|own| own.exclusion());
    Ok(verdict.map(|verdict| Refusal::of(member, verdict).to_string()))
}

/// A member per line: its id, and its incarnation.
fn read(file: &Path) -> io::Result<BTreeMap<MemberId, Incarnation>> {
    let text = match fs::read_to_string(file) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        Err(error) => return Err(error),
    };
    let number = |text: &str| u64::from_str_radix(text, 16).ok();
    let parse = |line: &str| {
        let (member, incarnation) = line.split_once(' ')?;
        Some((MemberId::new(number(member)?), Incarnation::new(number(incarnation)?)))
    };
    let wrong = |line| io::Error::other(format!("{line:?} is no member and its incarnation"));
    text.lines().map(|line| parse(line).ok_or_else(|| wrong(line))).collect()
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
    fn the_first_that_is_met_is_remembered_as_long_as_the_directory_lives() {
        let directory = tempfile::tempdir().unwrap();
        let open = || Incarnations::open(OWN, Some(directory.path()));
        let first = open().unwrap();
        assert_eq!(first.of(OTHER), None);
        first.meet(OTHER, FIRST).unwrap();
        for known in [&first, &open().unwrap()] {
            assert_eq!((known.own(), known.of(OTHER)), (first.own(), Some(FIRST)));
            assert_eq!(known.meet(OTHER, FIRST), Ok(()));
            assert_eq!(known.meet(OTHER, SECOND), Err(Refusal::Replaced(OTHER)));
            assert_eq!(*known.refused(), BTreeSet::from([OTHER]));
        }
        first.remove(&BTreeSet::from([OWN, OTHER]));
        for known in [&first, &open().unwrap()] {
            for incarnation in [FIRST, Incarnation::tombstone(ExclusionReason::Removed)] {
                assert_eq!(known.meet(OTHER, incarnation), Err(Refusal::Removed(OTHER)));
            }
        }
        let voters = [OWN, OTHER];
        let standing =
            LocalMembership { member: OWN, voters: &voters, is_log_empty: false, is_new: false };
        assert_eq!(first.conclude(&standing), None);
        for (verdict, reason) in [
            (ExclusionReason::Replaced, "was lost or replaced"),
            (ExclusionReason::Removed, "was removed"),
        ] {
            first.on_answer(OTHER, Some(verdict));
            assert_eq!(first.conclude(&standing), Some(Refusal::of(OWN, verdict)));
            assert!(open().unwrap_err().to_string().contains(reason));
        }
        fs::remove_file(directory.path().join(FILE_NAME)).unwrap();
        assert_ne!(open().unwrap().own(), first.own());
        fs::write(directory.path().join(FILE_NAME), "1 x").unwrap();
        assert!(open().is_err());
    }

    #[test]
    fn nobody_is_known_who_could_not_be_written_down() {
        let directory = tempfile::tempdir().unwrap();
        let known = Incarnations::open(OWN, Some(directory.path())).unwrap();
        directory.close().unwrap();
        assert!(matches!(known.meet(OTHER, FIRST), Err(Refusal::Unfit(_))));
        assert_eq!(known.of(OTHER), None);
    }
}
