//! Copies the keys and leases of a running etcd to a running Synod cluster.
//!
//! The keys are copied as they were at one revision, and then every change since is repeated in the
//! source's order, until the target is in step and the source's users can be sent there. Whatever
//! breaks that off, doing it again is right: a copy writes what differs and nothing else.
//!
//! Keys can't keep their revisions. So the target's revisions first go on far past all that the source
//! has made or will make: whoever comes over with a revision of the source is told that it is compacted,
//! as after a restored backup, and no comparison with one can hold by chance.

mod check;
mod copy;
mod follow;
mod leases;
mod mark;
mod progress;
mod pulse;
mod seen;
mod side;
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

use crate::leases::Leases;
use crate::mark::Mark;
use crate::progress::Progress;
use crate::seen::Seen;
use crate::side::{Side, Stop};

/// How far the target's revisions go on past the source's: further than it comes while it moves.
const AHEAD: u64 = 1 << 40;

/// Whether a revision of the target can't be taken for one of the source's, which is at `at`.
fn is_ahead(revision: Revision, at: Revision) -> bool {
    revision.get() > at.get() + AHEAD / 2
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
    let source =
        Side::connect(&options.source, &schemes, &options.source_access, &options.prefix, &tasks)
            .await?;
    let access = &options.target_access;
    // `SYNOD_ENDPOINT` may hold a list.
    let to = options.to.split_once(',').map_or(options.to.as_str(), |(first, _)| first);
    let target = Side::connect(to, &schemes[2..], access, &options.prefix, &tasks).await?;
    let (silent_since, silence) = watch::channel(None);
    let migration = Migration {
        admin: AdminClient::from_url(to, access.tls(&["http/1.1"])?)?,
        keys: match &options.prefix[..] {
            // No key is empty, and etcd takes no range that begins with one that is.
            "" => KeyRange::From("\0".into()),
            prefix => KeyRange::prefix(prefix),
        },
        leases: Leases::new(&source, &target, !options.prefix.is_empty()),
        mark: Mark::new(&target, &options.prefix)?,
        progress: Progress::new(reporter, silence),
        cut_over: CutOver::default(),
        is_begun: Cell::new(false),
        seen: Seen::default(),
        replaced: Cell::new(0),
        here: Cell::new(None),
        silent_since,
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
            ended = &mut work => return ended.map(|()| MigrationOutcome::Complete),
            () = interrupts.next() => {
                if !migration.cut_over.ask() {
                    migration.progress.say(&format!("interrupted; {}", migration.stand()));
                    return Ok(MigrationOutcome::Interrupted);
                }
                if let Some(lost) = migration.lost() {
                    return Err(lost.into());
                }
            }
        }
    }
}

/// What moves from where to where.
struct Migration<'a> {
    source: Side,
    target: Side,
    /// The target's admin API.
    admin: AdminClient,
    keys: KeyRange,
    leases: Leases,
    mark: Mark,
    progress: Progress,
    options: &'a MigrationOptions,
    cut_over: CutOver,
    /// Whether something may have been written to the target.
    is_begun: Cell<bool>,
    seen: Seen,
    /// Keys of others that became what the source has.
    replaced: Cell<u64>,
    /// Everything up to this revision of the source is at the target; none while it is copied.
    here: Cell<Option<Revision>>,
    /// Since when the source does not answer.
    silent_since: watch::Sender<Option<SystemTime>>,
}

impl Migration<'_> {
    async fn run(&self) -> Result<()> {
        self.check().await?;
        self.mark.set().await?;
        loop {
            let stop = tokio::select! {
                moved = self.pass() => match moved {
                    Ok(()) => {
                        self.mark.remove().await;
                        return Ok(());
                    }
                    Err(stop) => stop,
                },
                stop = self.mark.keep() => stop,
                stop = self.leases.keep() => stop,
                stop = self.feel_pulse() => stop,
            };
            match stop {
                Stop::Again(reason) => {
                    self.progress.say(&format!("{reason}; what differs is copied again"));
                }
                Stop::Failed(error) => {
                    return Err(self.lost().map_or_else(|| self.failed(error), Into::into));
                }
                Stop::Overtaken => return Err(stop.into()),
            }
        }
    }

    /// Copies and follows, until the target is to take over or the way from the one to the other is
    /// lost.
    async fn pass(&self) -> Result<(), Stop> {
        self.here.set(None);
        let at = self.source.revision().await?;
        self.prepare(at).await?;
        self.is_begun.set(true);
        self.leases.sync(&self.mark).await?;
        let others = match self.options.replace {
            true => "whose keys become what the source has",
            false => "for this ends where it finds their keys",
        };
        self.progress.say(&format!(
            "copying what {} had at revision {at}; until the cut-over let no others write to {}, {others}",
            self.source, self.target
        ));
        self.copy(at).await?;
        self.follow(at).await
    }

    /// What of the source is at the target.
    fn here(&self) -> String {
        match self.here.get() {
            Some(revision) => format!(
                "everything up to its revision {revision} is at {}, and whether it has changed since is not \
                 known",
                self.target
            ),
            None if self.is_begun.get() => format!("not everything is at {}", self.target),
            None => "no key was changed".into(),
        }
    }

    /// What there is to say when it ends early.
    fn stand(&self) -> String {
        let here = self.here();
        format!(
            "{here}. The source is as it was, and the same command with --replace goes on from here"
        )
    }

    fn failed(&self, error: anyhow::Error) -> anyhow::Error {
        if !self.is_begun.get() {
            return error;
        }
        Failure::new(kind_of(&error), format!("{error:#}; {}", self.stand())).into()
    }
}

/// The operator's word that the target is to take over.
#[derive(Default)]
struct CutOver {
    /// Whether the target is close behind, so that it makes sense.
    is_possible: Cell<bool>,
    is_wanted: Cell<bool>,
    wanted: Notify,
}

impl CutOver {
    /// Answers whether it can be had and was not asked for before.
    fn ask(&self) -> bool {
        let is_news = self.is_possible.get() && !self.is_wanted.replace(true);
        if is_news {
            self.wanted.notify_one();
        }
        is_news
    }
}
