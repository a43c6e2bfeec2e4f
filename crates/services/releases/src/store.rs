//! Reads releases, and prepares the writes that add one.

use synod_controller::{ChangeNote, ControlKeyspace, VersionedRecord, list};
use synod_jobs::{AppRecord, ApplyPlan, PlanChange};
use synod_placement::Bindings;
use synod_store::{
    Compare, CompareOp, Consistency, DeleteRange, KeyCheck, KeyRange, KeyspaceId, Op, Put,
    RangeRequest, Revision, Txn,
};
use synod_text::truncate;

use crate::release::{MANIFESTS, SUMMARIES, key};
use crate::{
    AppSettings, Release, ReleaseCause, ReleaseError, ReleaseManifest, ReleaseSummary, SettingDiff,
    UsedDigests,
};

/// The number of releases kept per app.
pub const RELEASES_MAX: u64 = 100;
/// Maximum differences in a summary, for each service and for the remaining settings.
const DIFFERENCES_MAX: usize = 4;
/// Maximum characters of a value in a summary.
const VALUE_CHARS_MAX: usize = 200;

/// The releases of all apps. Caches nothing, and is cheap to clone.
#[derive(Clone)]
pub struct ReleaseStore {
    control: ControlKeyspace,
}

/// A change that is about to be committed.
#[derive(Clone, Debug)]
pub struct ReleaseDraft<'a> {
    pub note: &'a ChangeNote,
    pub cause: ReleaseCause,
    /// The app's record after the change.
    pub record: &'a AppRecord,
    /// The record before the change. It becomes the first release of an app that has none.
    pub previous: Option<&'a AppRecord>,
    pub bindings: &'a Bindings,
    /// The plan, if the change is an apply or a rollback.
    pub plan: Option<&'a ApplyPlan>,
    /// See [`ReleaseSummary::stable_release`].
    pub stable_release: Option<u64>,
}

impl ReleaseStore {
    #[must_use]
    pub fn new(control: ControlKeyspace) -> Self {
        Self { control }
    }

    /// Returns an app's releases, newest first.
    ///
    /// # Errors
    /// Fails if the store fails or a summary is unreadable.
    pub async fn list(&self, app: &str) -> Result<Vec<ReleaseSummary>, ReleaseError> {
        let listed =
            list(&**self.control.store(), self.control.id().await?, &[summaries(app)]).await?;
        listed.kvs.iter().rev().map(|kv| Ok(ReleaseSummary::from_key_value(kv)?.1)).collect()
    }

    /// Returns the releases of all apps, including apps that were taken down.
    ///
    /// # Errors
    /// Fails if the store fails or a summary is unreadable.
    pub async fn list_all(&self) -> Result<Vec<ReleaseSummary>, ReleaseError> {
        let all = [KeyRange::prefix(SUMMARIES)];
        let listed = list(&**self.control.store(), self.control.id().await?, &all).await?;
        listed.kvs.iter().map(|kv| Ok(ReleaseSummary::from_key_value(kv)?.1)).collect()
    }

    /// Returns the digests that apps and releases name.
    ///
    /// # Errors
    /// Fails if the store fails or a record is unreadable.
    pub async fn used_digests(&self) -> Result<UsedDigests, ReleaseError> {
        let ranges = [synod_jobs::keys::APPS, MANIFESTS].map(KeyRange::prefix);
        let listed = list(&**self.control.store(), self.control.id().await?, &ranges).await?;
        let mut used = UsedDigests::default();
        listed.kvs.iter().try_for_each(|kv| used.add(kv))?;
        Ok(used)
    }

    /// Returns a release, by default the newest.
    ///
    /// # Errors
    /// Fails if the release is not found or unreadable, or the store fails.
    pub async fn get(&self, app: &str, number: Option<u64>) -> Result<Release, ReleaseError> {
        let number = match number {
            Some(number) => number,
            None => self
                .newest_number(app)
                .await?
                .ok_or_else(|| ReleaseError::NoReleases { app: app.to_owned() })?,
        };
        let keys = [SUMMARIES, MANIFESTS].map(|prefix| KeyRange::key(key(prefix, app, number)));
        let listed = list(&**self.control.store(), self.control.id().await?, &keys).await?;
        let [summary, manifest] = &listed.kvs[..] else {
            return Err(ReleaseError::NotFound { app: app.to_owned(), number });
        };
        Ok(Release {
            summary: ReleaseSummary::from_key_value(summary)?.1,
            manifest: ReleaseManifest::from_key_value(manifest)?.1,
        })
    }

    /// Returns the number of the new release, and the writes that add it and drop the oldest. Their
    /// condition fails if another release has taken the number.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn prepare_append(
        &self,
        draft: ReleaseDraft<'_>,
    ) -> Result<(u64, Txn), ReleaseError> {
        let (app, keyspace) = (&draft.record.app.name, self.control.id().await?);
        let mut txn = Txn::default();
        let (newest, previous) = match (self.newest_number(app).await?, draft.previous) {
            // An unreadable release must not block deployments. Only the differences need it.
            (Some(newest), _) => (newest, self.get(app, Some(newest)).await.ok()),
            (None, Some(record)) => {
                let existing = existing_release(record, draft.note.at_ms);
                add_writes(&mut txn, keyspace, &existing);
                (existing.summary.number, Some(existing))
            }
            (None, None) => (0, None),
        };
        let release = draft.into_release(newest.saturating_add(1), previous.as_ref());
        add_writes(&mut txn, keyspace, &release);
        Ok((release.summary.number, txn))
    }

    /// Returns `None` if the app has no releases.
    pub async fn newest_number(&self, app: &str) -> Result<Option<u64>, ReleaseError> {
        let mut request = RangeRequest::new(self.control.id().await?, summaries(app));
        request.keys_only = true;
        let found = self.control.store().range(request, Consistency::Linearizable).await?;
        Ok(found.kvs.iter().rev().find_map(|kv| ReleaseSummary::parse_key(&kv.key.to_text_lossy())))
    }
}

impl ReleaseDraft<'_> {
    pub(crate) fn into_release(self, number: u64, previous: Option<&Release>) -> Release {
        let rows = self.plan.into_iter().flat_map(|plan| plan.rows.iter().chain(&plan.events));
        let summary = ReleaseSummary {
            number,
            note: self.note.clone(),
            cause: self.cause,
            bindings: self.bindings.clone(),
            changes: rows.filter(|row| row.change != PlanChange::Unchanged).cloned().collect(),
            differences: Vec::new(),
            difference_count: 0,
            stable_release: self.stable_release,
        };
        let mut release = Release { summary, manifest: self.record.into() };
        if let Some(previous) = previous.map(AppSettings::from_release) {
            let differences = previous.differences(&AppSettings::from_release(&release));
            release.summary.differences = abbreviate(&differences);
            release.summary.difference_count = differences.len();
        }
        release
    }
}

fn existing_release(record: &AppRecord, at_ms: u64) -> Release {
    let (note, bindings) = (&ChangeNote::new(None, None, at_ms), &Bindings::default());
    let cause = ReleaseCause::Existing;
    ReleaseDraft { note, cause, record, previous: None, bindings, plan: None, stable_release: None }
        .into_release(1, None)
}

fn abbreviate(differences: &[SettingDiff]) -> Vec<SettingDiff> {
    let shorten = |value: &String| truncate(value, VALUE_CHARS_MAX);
    differences
        .chunk_by(|difference, next| difference.service() == next.service())
        .flat_map(|group| group.iter().take(DIFFERENCES_MAX))
        .map(|SettingDiff { path, before, after }| SettingDiff {
            path: path.clone(),
            before: before.as_ref().map(shorten),
            after: after.as_ref().map(shorten),
        })
        .collect()
}

fn add_writes(txn: &mut Txn, keyspace: KeyspaceId, Release { summary, manifest }: &Release) {
    let (app, number) = (&manifest.app.name, summary.number);
    let range = KeyRange::key(key(SUMMARIES, app, number));
    let check = KeyCheck::ModRevision(CompareOp::Equal, Revision::ZERO);
    txn.compares.push(Compare { keyspace, range, check });
    for (prefix, value) in [(SUMMARIES, summary.encode()), (MANIFESTS, manifest.encode())] {
        txn.then.push(Op::Put(Put::new(keyspace, key(prefix, app, number), value)));
        if number > RELEASES_MAX {
            let oldest = KeyRange::key(key(prefix, app, number - RELEASES_MAX));
            txn.then.push(Op::Delete(DeleteRange::new(keyspace, oldest)));
        }
    }
}

fn summaries(app: &str) -> KeyRange {
    KeyRange::prefix(format!("{SUMMARIES}{app}/"))
}
