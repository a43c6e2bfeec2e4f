//! Recovers a replica from the newest intact snapshot and the journal.
//!
//! The protocol finds the decided batches in the journal and re-executes those after the snapshot.

use alloc::boxed::Box;
use alloc::vec::Vec;

use synod_base::{ClusterId, DecodeError, LogIndex, MemberId, Membership, Time};
use synod_machine::{
    BootstrapConfig, DirectoryImage, Machine, MachineLoader, RecoveredMachine, RecoveryReport,
    StoreDirectory, StoreIdentity,
};
use synod_pbft::{EpochChain, Pbft, PbftMessage, PbftStartState, Signer};
use synod_wal::{DamagePolicy, FileName, RecoverError, WalRecovery};
use thiserror::Error as ThisError;

use crate::executor::BatchExecutor;
use crate::journal::{JournalLog, JournalReadError};
use crate::options::PbftReplicaOptions;
use crate::snapshots::SnapshotAdapter;

/// A member's signing key and the rosters of its cluster.
#[derive(Debug)]
pub struct PbftCredentials {
    /// The first roster, and the handovers that the operator has given.
    pub epochs: EpochChain,
    pub signer: Box<dyn Signer>,
}

/// A replica failed to start. Nothing was changed on disk.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
pub enum PbftOpenError {
    #[error(transparent)]
    Directory(synod_machine::MachineOpenError),
    #[error("the journal is damaged, and the member could contradict its own votes; {REKEY_HINT}")]
    JournalDamaged(#[source] RecoverError),
    #[error(
        "the journal is missing records starting at {first}, and the member could contradict its \
         own votes; {REKEY_HINT}"
    )]
    MissingRecords { first: u64 },
    #[error(
        "the data and the roster belong to different clusters; use the cluster's founding \
         roster, or an export of it. If the member was first started with a mistyped roster, and \
         so has never voted, delete the directory"
    )]
    ClusterMismatch,
    #[error("the data and the key belong to different members; use this member's own key")]
    MemberMismatch,
    #[error("{0} is not a PBFT snapshot")]
    NotPbftSnapshot(FileName),
    #[error(
        "the roster lists no member with this key; have it added, then start with the file that \
         `synod roster export` writes"
    )]
    UnknownKey,
    #[error("failed to decode journal record {index} ({source}); start the release that wrote it")]
    UnreadableRecord { index: LogIndex, source: DecodeError },
}

const REKEY_HINT: &str =
    "give it a new key (`synod roster set-key`), and start it on an empty directory";

/// The components of a replica, recovered from its data directory.
pub(crate) struct RecoveredReplica {
    pub(crate) machine: Machine<PbftMessage>,
    pub(crate) pbft: Pbft,
    pub(crate) journal: JournalLog,
    pub(crate) executor: BatchExecutor,
    pub(crate) snapshots: SnapshotAdapter,
    pub(crate) report: RecoveryReport,
}

/// Returns the cluster id used in files and connections: the first eight bytes of the founding
/// roster's digest.
#[must_use]
pub fn cluster_id(epochs: &EpochChain) -> ClusterId {
    let digest = epochs.first().cluster;
    ClusterId::new(u64::from_be_bytes(core::array::from_fn(|index| digest.0[index])))
}

pub(crate) fn open(
    (now, wall): (Time, Time),
    options: &PbftReplicaOptions,
    credentials: PbftCredentials,
    image: &impl DirectoryImage,
) -> Result<RecoveredReplica, PbftOpenError> {
    let identity = credentials.identity(StoreIdentity::read(image)?)?;
    // Snapshots list the founders as their membership. The current roster is in the ledger.
    let founders = credentials.epochs.first().roster.members().iter().map(|member| member.id);
    let bootstrap =
        BootstrapConfig { identity, membership: Membership::new(founders.collect::<Vec<_>>()) };
    let directory = StoreDirectory::read(options.machine, bootstrap, image)?;
    let base = JournalLog::base(directory.files());
    let open_log = |_, _: &_| {
        WalRecovery::new(directory.log_config(), base, directory.files(), DamagePolicy::Refuse)
    };
    let (mut loader, mut recovery) = MachineLoader::new(now, &directory, image, open_log)?;
    while loader.read_segment(&mut recovery)? {}
    let meta = loader.snapshot().cloned();
    let recovered = recovery.finish().map_err(PbftOpenError::JournalDamaged)?;
    let RecoveredMachine { machine, entries, report } = loader.start(now, recovered);
    let (journal, records) = JournalLog::read(base.index, &entries)?;
    if records.is_empty() && meta.is_some() {
        return Err(PbftOpenError::MissingRecords { first: 1 });
    }

    let mut snapshots = SnapshotAdapter::default();
    let loaded = meta.map(|meta| {
        let error = PbftOpenError::NotPbftSnapshot(FileName::Snapshot(meta.position.index));
        snapshots.offer(&machine, &meta).ok_or(error)
    });
    let (snapshot, executor) = match loaded.transpose()? {
        Some((snapshot, metadata)) => {
            (Some((snapshot, metadata.ledger)), BatchExecutor::new(metadata.deadlines))
        }
        None => (None, BatchExecutor::default()),
    };
    let PbftCredentials { epochs, signer } = credentials;
    let start_state =
        PbftStartState { id: identity.member, signer, epochs, snapshot, journal: records, wall };
    let pbft = Pbft::open(now, options.pbft, start_state);
    Ok(RecoveredReplica { machine, pbft, journal, executor, snapshots, report })
}

impl PbftCredentials {
    /// Checks the directory's stored identity, or derives one for a new directory. With a stored
    /// identity the key may be unknown so far, since only the journal's handovers may list it.
    fn identity(&self, stored: Option<StoreIdentity>) -> Result<StoreIdentity, PbftOpenError> {
        let cluster = cluster_id(&self.epochs);
        let roster_member = self.epochs.current().roster.member_by_key(self.signer.public_key());
        let roster_member: Option<MemberId> = roster_member.map(|member| member.id);
        match stored {
            None => Ok(StoreIdentity {
                cluster,
                member: roster_member.ok_or(PbftOpenError::UnknownKey)?,
            }),
            Some(stored) if stored.cluster != cluster => Err(PbftOpenError::ClusterMismatch),
            Some(stored) if roster_member.is_some_and(|id| id != stored.member) => {
                Err(PbftOpenError::MemberMismatch)
            }
            Some(stored) => Ok(stored),
        }
    }
}

impl From<synod_machine::MachineOpenError> for PbftOpenError {
    fn from(error: synod_machine::MachineOpenError) -> Self {
        match error {
            synod_machine::MachineOpenError::Log(damage) => Self::JournalDamaged(damage),
            other => Self::Directory(other),
        }
    }
}

impl From<JournalReadError> for PbftOpenError {
    fn from(error: JournalReadError) -> Self {
        match error {
            JournalReadError::Missing(first) => Self::MissingRecords { first: first.get() },
            JournalReadError::Unreadable(index, source) => Self::UnreadableRecord { index, source },
        }
    }
}
