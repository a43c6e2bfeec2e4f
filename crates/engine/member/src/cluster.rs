//! The cluster's port, spoken to a member in this process.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use synod_base::{LogIndex, MemberId};
use synod_store::{
    BoxFuture, Bytes, ChangeError, Checked, Cluster, Consistency, Error, Measured, MemberInfo,
    MemberStatus, NewMember, SnapshotStream, Watched,
};
use synod_task::TaskKind;
use synod_wal::FileName;
use tokio::sync::mpsc;

use crate::desk::Desk;
use crate::gauges::Gauges;
use crate::join;
use crate::leader::Leader;
use crate::question::{Question, Reply};
use crate::roster::{Record, Roster};
use crate::store::MemberStore;

/// Bytes of a snapshot handed out at a time.
const PART_BYTES: usize = 256 << 10;
/// Parts read ahead.
const PARTS_MAX: usize = 4;

/// Hands out a snapshot. Nobody loses anything with it but who reads.
const SNAPSHOT: TaskKind = TaskKind::errand("snapshot");

/// The cluster that a member belongs to. Clones are the same.
#[derive(Clone)]
pub struct MemberCluster {
    data_dir: PathBuf,
    /// Where members were at the start: a new cluster has written nothing down yet.
    known: BTreeMap<MemberId, Vec<String>>,
    desk: Desk,
    gauges: Gauges,
    store: MemberStore,
    leader: Leader,
}

impl fmt::Debug for MemberCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemberCluster").field("data_dir", &self.data_dir).finish_non_exhaustive()
    }
}

impl MemberCluster {
    pub(crate) fn new(
        data_dir: PathBuf,
        known: BTreeMap<MemberId, Vec<String>>,
        desk: Desk,
        gauges: Gauges,
    ) -> Self {
        let leader = desk.leader.clone();
        Self { data_dir, known, desk, gauges, store: MemberStore::new(leader.clone()), leader }
    }

    async fn change(&self, question: Question) -> Result<(), ChangeError> {
        self.leader.ask(question).await.map(drop)
    }

    /// Cuts a snapshot and opens its file, before a newer one takes its place, and those of the records that
    /// belong to it. Answers also how much of each that is.
    async fn cut(&self) -> Result<Vec<(File, u64)>, Error> {
        loop {
            let index = self.store.snapshot().await?;
            match self.open(index) {
                Ok(files) => return Ok(files),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(unreadable(&error)),
            }
        }
    }

    fn open(&self, index: LogIndex) -> io::Result<Vec<(File, u64)>> {
        let open = |name: FileName| File::open(self.data_dir.join(name.to_string()));
        let snapshot = open(FileName::Snapshot(index))?;
        let records = synod_replica::snapshot_records(|offset, len| {
            let mut bytes = vec![0; len];
            snapshot.read_exact_at(&mut bytes, offset).map(|()| bytes)
        });
        let records = records.map_err(io::Error::other)?;
        let len = snapshot.metadata()?.len();
        let records = records.into_iter().map(|(name, len)| Ok((open(name)?, len)));
        std::iter::once(Ok((snapshot, len))).chain(records).collect()
    }
}

impl Cluster for MemberCluster {
    fn status(&self) -> BoxFuture<'_, Result<MemberStatus, Error>> {
        Box::pin(self.desk.status())
    }

    fn checkup(&self) -> BoxFuture<'_, Result<Option<BTreeMap<MemberId, Checked>>, Error>> {
        Box::pin(async move { self.desk.checkup().await.map(Some) })
    }

    fn measured(&self) -> Option<Measured> {
        Some(self.gauges.read())
    }

    fn watched(&self) -> Option<Vec<Watched>> {
        Some(self.leader.watchers.read())
    }

    fn members(&self, consistency: Consistency) -> BoxFuture<'_, Result<Vec<MemberInfo>, Error>> {
        Box::pin(async move {
            let roster = Roster::read(&self.store, consistency).await?;
            let view = self.leader.view().await?;
            let mut records: BTreeMap<_, _> = roster.records;
            let info = |id| {
                let record = records.remove(&id).unwrap_or_else(|| Record {
                    peer_urls: self.known.get(&id).cloned().unwrap_or_default(),
                    ..Record::default()
                });
                MemberInfo {
                    id,
                    name: record.name,
                    peer_urls: record.peer_urls,
                    client_urls: record.client_urls,
                    is_learner: !view.membership.is_voter(id),
                }
            };
            Ok(view.membership.members().map(info).collect())
        })
    }

    fn add_member(&self, member: NewMember) -> BoxFuture<'_, Result<MemberInfo, ChangeError>> {
        Box::pin(async move {
            match self.leader.ask(Question::AddMember(member)).await? {
                Reply::Member(member) => Ok(member),
                other => {
                    let reason = format!("an addition answered by {other:?}");
                    Err(ChangeError::Store(Error::Unknown { reason }))
                }
            }
        })
    }

    fn remove_member(&self, id: MemberId) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(self.change(Question::RemoveMember(id)))
    }

    fn promote_member(&self, id: MemberId) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(self.change(Question::PromoteMember(id)))
    }

    fn update_member(
        &self,
        id: MemberId,
        peer_urls: Vec<String>,
    ) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(self.change(Question::UpdateMember(id, peer_urls)))
    }

    fn transfer_leadership(
        &self,
        to: Option<MemberId>,
    ) -> BoxFuture<'_, Result<MemberId, ChangeError>> {
        Box::pin(async move {
            match self.leader.ask(Question::Transfer(to)).await? {
                Reply::Transferred(to) => Ok(to),
                other => {
                    let reason = format!("a transfer answered by {other:?}");
                    Err(ChangeError::Store(Error::Unknown { reason }))
                }
            }
        })
    }

    fn invite(&self, valid_for: Duration) -> BoxFuture<'_, Result<String, ChangeError>> {
        Box::pin(join::invite(&self.desk, valid_for))
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, Error>> {
        Box::pin(async move {
            let files = self.cut().await?;
            let len = files.iter().map(|(_, len)| len).sum();
            let (sender, parts) = mpsc::channel(PARTS_MAX);
            self.leader.tasks.spawn(SNAPSHOT, hand_out(files, sender));
            Ok(SnapshotStream { len, parts })
        })
    }
}

/// Reads the files, one after the other, for as long as somebody wants them.
async fn hand_out(files: Vec<(File, u64)>, sender: mpsc::Sender<Result<Bytes, Error>>) {
    for (file, len) in files {
        if !hand_out_file(Arc::new(file), len, &sender).await {
            return;
        }
    }
}

/// Answers whether it came to the end.
async fn hand_out_file(
    file: Arc<File>,
    len: u64,
    sender: &mpsc::Sender<Result<Bytes, Error>>,
) -> bool {
    let mut offset = 0;
    while offset < len {
        let left = usize::try_from(len - offset).unwrap_or(usize::MAX);
        let (file, from, part_len) = (Arc::clone(&file), offset, left.min(PART_BYTES));
        let read = tokio::task::spawn_blocking(move || {
            let mut part = vec![0; part_len];
            file.read_exact_at(&mut part, from).map(|()| part)
        });
        let part = match read.await.unwrap_or_else(|panic| Err(panic.into())) {
            Ok(part) => Ok(part.into()),
            Err(error) => Err(unreadable(&error)),
        };
        offset += part_len as u64;
        let is_over = part.is_err();
        if sender.send(part).await.is_err() || is_over {
            return false;
        }
    }
    true
}

fn unreadable(error: &std::io::Error) -> Error {
    Error::Unknown { reason: format!("the snapshot can't be read: {error}") }
}
