//! Copies the keys and leases of a running etcd to a running Synod cluster.
//! For the other sources, see [`consul`] and [`zookeeper`].
//!
//! The keys are copied at one revision. Later changes are then replayed in order, until the target
//! is in sync and clients can cut over. An interrupted migration is safe to repeat, because a copy
//! writes only the differences.
//!
//! Keys cannot keep their revisions, so the target's revision is first advanced far beyond any that
//! the source will reach. A client that presents a source revision then gets a "compacted" error,
//! as after a restore, and no compare against such a revision can succeed by chance.

mod client;
pub mod consul;
mod copy;
mod follow;
mod known_revisions;
mod leases;
mod lock;
mod preflight;
mod progress;
mod source_health;
mod write;
pub mod zookeeper;

use std::cell::Cell;
use std::time::SystemTime;

use anyhow::Result;
use synod_client::AdminClient;
use synod_datadir::access::ClusterAccess;
use synod_operation::{Failure, Interrupts, Reporter, kind_of};
use synod_store::{KeyRange, Revision};
use synod_task::Tasks;
use tokio::sync::{Notify, watch};

use crate::client::{MigrationClient, MigrationError};
use crate::known_revisions::KnownRevisions;
use crate::leases::LeaseMirror;
use crate::lock::MigrationLock;
use crate::progress::MigrationProgress;

/// The amount by which the target's revision is advanced past the source's. The source cannot catch
/// up during a migration.
const REVISION_OFFSET: u64 = 1 << 40;

/// Returns whether a target revision is too high to be mistaken for one of the source's.
fn is_ahead(revision: Revision, source_revision: Revision) -> bool {
    revision.get() > source_revision.get() + REVISION_OFFSET / 2
}

/// The source, target and mode of a migration.
pub struct MigrationOptions {
    /// The members of the source, such as `etcd://10.0.0.1:2379,10.0.0.2:2379`.
    pub source: String,
    pub source_access: ClusterAccess,
    /// The client URL of a member of the target.
    pub target_url: String,
    pub target_access: ClusterAccess,
    /// Only keys with this prefix are copied.
    pub prefix: String,
    /// Keep applying the source's changes until the first interrupt.
    pub follow: bool,
    /// Overwrite keys that exist in the target.
    pub replace: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationOutcome {
    Complete,
    /// The user interrupted the migration before a cut-over was possible.
    Interrupted,
}

/// Runs a migration. An interrupt requests the cut-over if the target has caught up, and otherwise aborts.
pub async fn run(
    options: &MigrationOptions,
    reporter: Box<dyn Reporter>,
) -> Result<MigrationOutcome> {
    let tasks = Tasks::new();
    let schemes = ["etcd://", "etcds://", "http://", "https://"];
    let source = MigrationClient::connect(
        &options.source,
        &schemes,
        &options.source_access,
        &options.prefix,
        &tasks,
    )
    .await?;
    let access = &options.target_access;
    // The URL may come from `SYNOD_ENDPOINT`, which can list several members. Use the first.
    let to =
        options.target_url.split_once(',').map_or(options.target_url.as_str(), |(first, _)| first);
    let target =
        MigrationClient::connect(to, &schemes[2..], access, &options.prefix, &tasks).await?;
    let (unreachable_since, unreachable_rx) = watch::channel(None);
    let migration = Migration {
        admin: AdminClient::from_url(to, access.tls(&["http/1.1"])?)?,
        keys: match &options.prefix[..] {
            // Keys are never empty, and etcd rejects a range that starts with an empty key.
            "" => KeyRange::From("\0".into()),
            prefix => KeyRange::prefix(prefix),
        },
        leases: LeaseMirror::new(&source, &target, !options.prefix.is_empty()),
        lock: MigrationLock::new(&target, &options.prefix)?,
        progress: MigrationProgress::new(reporter, unreachable_rx),
        cut_over: CutOver::default(),
        has_started: Cell::new(false),
        known_revisions: KnownRevisions::default(),
        overwritten_keys: Cell::new(0),
        synced_revision: Cell::new(None),
        unreachable_since,
        source,
        target,
        options,
    };
    let mut interrupts = Interrupts::new()?;
    let work = migration.run();
    tokio::pin!(work);
    loop {
        tokio::select! {
            biased;
            result = &mut work => return result.map(|()| MigrationOutcome::Complete),
            () = interrupts.next() => {
                if !migration.cut_over.request() {
                    migration.progress.print(&format!("interrupted; {}", migration.resume_hint()));
                    return Ok(MigrationOutcome::Interrupted);
                }
                if let Some(failure) = migration.unreachable_error() {
                    return Err(failure.into());
                }
            }
        }
    }
}

/// The state of a running migration.
struct Migration<'a> {
    source: MigrationClient,
    target: MigrationClient,
    /// The target's admin API.
    admin: AdminClient,
    keys: KeyRange,
    leases: LeaseMirror,
    lock: MigrationLock,
    progress: MigrationProgress,
    options: &'a MigrationOptions,
    cut_over: CutOver,
    /// Whether something may have been written to the target.
    has_started: Cell<bool>,
    known_revisions: KnownRevisions,
    /// The number of overwritten keys that other clients had written.
    overwritten_keys: Cell<u64>,
    /// The source revision up to which the target is complete. `None` during the initial copy.
    synced_revision: Cell<Option<Revision>>,
    /// The time at which the source stopped responding.
    unreachable_since: watch::Sender<Option<SystemTime>>,
}

impl Migration<'_> {
    async fn run(&self) -> Result<()> {
        self.preflight().await?;
        self.lock.acquire().await?;
        loop {
            let cause = tokio::select! {
                result = self.copy_and_follow() => match result {
                    Ok(()) => {
                        self.lock.release().await;
                        return Ok(());
                    }
                    Err(cause) => cause,
                },
                cause = self.lock.renew_loop() => cause,
                cause = self.leases.renew_loop() => cause,
                cause = self.monitor_source() => cause,
            };
            match cause {
                MigrationError::CopyAgain(reason) => {
                    self.progress.print(&format!("{reason}; copying the differences again"));
                }
                MigrationError::Failed(error) => {
                    return Err(self
                        .unreachable_error()
                        .map_or_else(|| self.with_resume_hint(error), Into::into));
                }
                MigrationError::Superseded => return Err(cause.into()),
            }
        }
    }

    /// Copies the keys and replays changes, until the cut-over or an error.
    async fn copy_and_follow(&self) -> Result<(), MigrationError> {
        self.synced_revision.set(None);
        let source_revision = self.source.revision().await?;
        self.prepare(source_revision).await?;
        self.has_started.set(true);
        self.leases.sync(&self.lock).await?;
        let warning = match self.options.replace {
            true => "because their keys would be overwritten or deleted",
            false => "because the migration stops if it finds their keys",
        };
        self.progress.print(&format!(
            "copying {} at revision {source_revision}; until the cut-over, other clients must \
             not write to {}, {warning}",
            self.source, self.target
        ));
        self.copy(source_revision).await?;
        self.follow(source_revision).await
    }

    /// Describes how much of the source has been copied.
    fn progress_summary(&self) -> String {
        match self.synced_revision.get() {
            Some(revision) => format!(
                "everything up to revision {revision} was copied to {}, but later changes may be \
                 missing",
                self.target
            ),
            None if self.has_started.get() => format!("the copy to {} is incomplete", self.target),
            None => "no key was changed".into(),
        }
    }

    /// Describes the state after an early exit, and how to resume.
    fn resume_hint(&self) -> String {
        let summary = self.progress_summary();
        format!(
            "{summary}. The source is unchanged; to resume, run the same command with --replace"
        )
    }

    fn with_resume_hint(&self, error: anyhow::Error) -> anyhow::Error {
        if !self.has_started.get() {
            return error;
        }
        Failure::new(kind_of(&error), format!("{error:#}; {}", self.resume_hint())).into()
    }
}

/// The operator's request to switch to the target.
#[derive(Default)]
struct CutOver {
    /// Whether the target has caught up.
    is_possible: Cell<bool>,
    is_requested: Cell<bool>,
    requested: Notify,
}

impl CutOver {
    /// Requests the cut-over. Returns `false` if it is not possible yet, or was already requested.
    fn request(&self) -> bool {
        let is_accepted = self.is_possible.get() && !self.is_requested.replace(true);
        if is_accepted {
            self.requested.notify_one();
        }
        is_accepted
    }
}
