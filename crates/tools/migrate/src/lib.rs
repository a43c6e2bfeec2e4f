//! Copies the keys and leases of a running etcd to a running Synod cluster.
//!
//! The keys are copied as they were at one revision, and then every change since is repeated in the
//! source's order, until the target is in step and the source's users can be sent there. Whatever
//! breaks that off, doing it again is right: a copy writes what differs and nothing else.
//!
//! Keys can't keep their revisions. So the target's revisions first go on far past all that the source
//! has made or will make: whoever comes over with a revision of the source is told that it is compacted,
//! as after a restored backup, and no comparison with one can hold by chance.

mod client;
mod copy;
mod follow;
mod known_revisions;
mod leases;
mod lock;
mod preflight;
mod progress;
mod source_health;
mod write;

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

/// How far the target's revisions go on past the source's: further than it comes while it moves.
const REVISION_OFFSET: u64 = 1 << 40;

/// Whether a revision of the target can't be taken for one of the source's, which is at `at`.
fn is_ahead(revision: Revision, source_revision: Revision) -> bool {
    revision.get() > source_revision.get() + REVISION_OFFSET / 2
}

/// The source, target and mode of a migration.
pub struct MigrationOptions {
    /// The members of the source, such as `etcd://10.0.0.1:2379,10.0.0.2:2379`.
    pub source: String,
    pub source_access: ClusterAccess,
    /// The client URL of a member of the target.
    pub to: String,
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
    // `SYNOD_ENDPOINT` may hold a list.
    let to = options.to.split_once(',').map_or(options.to.as_str(), |(first, _)| first);
    let target =
        MigrationClient::connect(to, &schemes[2..], access, &options.prefix, &tasks).await?;
    let (unreachable_since, unreachable_rx) = watch::channel(None);
    let migration = Migration {
        admin: AdminClient::from_url(to, access.tls(&["http/1.1"])?)?,
        keys: match &options.prefix[..] {
            // No key is empty, and etcd takes no range that begins with one that is.
            "" => KeyRange::From("\0".into()),
            prefix => KeyRange::prefix(prefix),
        },
        leases: LeaseMirror::new(&source, &target, !options.prefix.is_empty()),
        lock: MigrationLock::new(&target, &options.prefix)?,
        progress: MigrationProgress::new(reporter, unreachable_rx),
        cut_over: CutOver::default(),
        has_started: Cell::new(false),
        known_revisions: KnownRevisions::default(),
        replaced: Cell::new(0),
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

/// What moves from where to where.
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
    /// Keys of others that became what the source has.
    replaced: Cell<u64>,
    /// Everything up to this revision of the source is at the target; none while it is copied.
    synced_revision: Cell<Option<Revision>>,
    /// Since when the source does not answer.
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
                    self.progress.print(&format!("{reason}; what differs is copied again"));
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

    /// Copies and follows, until the target is to take over or the way from the one to the other is
    /// lost.
    async fn copy_and_follow(&self) -> Result<(), MigrationError> {
        self.synced_revision.set(None);
        let source_revision = self.source.revision().await?;
        self.prepare(source_revision).await?;
        self.has_started.set(true);
        self.leases.sync(&self.lock).await?;
        let warning = match self.options.replace {
            true => "whose keys become what the source has",
            false => "for this ends where it finds their keys",
        };
        self.progress.print(&format!(
            "copying what {} had at revision {source_revision}; until the cut-over let no others \
             write to {}, {warning}",
            self.source, self.target
        ));
        self.copy(source_revision).await?;
        self.follow(source_revision).await
    }

    /// What of the source is at the target.
    fn progress_summary(&self) -> String {
        match self.synced_revision.get() {
            Some(revision) => format!(
                "everything up to its revision {revision} is at {}, and whether it has changed since is not \
                 known",
                self.target
            ),
            None if self.has_started.get() => format!("not everything is at {}", self.target),
            None => "no key was changed".into(),
        }
    }

    /// What there is to say when it ends early.
    fn resume_hint(&self) -> String {
        let summary = self.progress_summary();
        format!(
            "{summary}. The source is as it was, and the same command with --replace goes on \
             from here"
        )
    }

    fn with_resume_hint(&self, error: anyhow::Error) -> anyhow::Error {
        if !self.has_started.get() {
            return error;
        }
        Failure::new(kind_of(&error), format!("{error:#}; {}", self.resume_hint())).into()
    }
}

/// The operator's word that the target is to take over.
#[derive(Default)]
struct CutOver {
    /// Whether the target is close behind, so that it makes sense.
    is_possible: Cell<bool>,
    is_requested: Cell<bool>,
    requested: Notify,
}

impl CutOver {
    /// Answers whether it can be had and was not asked for before.
    fn request(&self) -> bool {
        let is_accepted = self.is_possible.get() && !self.is_requested.replace(true);
        if is_accepted {
            self.requested.notify_one();
        }
        is_accepted
    }
}
