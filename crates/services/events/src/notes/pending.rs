//! Describes an app's undelivered events, dead letters and delayed events, also while the app is down.

use synod_controller::list;
use synod_spec::App;
use synod_store::{Consistency, Error, KeyRange, KeyspaceId, RangeRequest};

use super::pluralize;
use crate::rebuild_subscription::is_rebuild;
use crate::storage::CHECKPOINTS_PREFIX;
use crate::timers::TIMERS_PREFIX;
use crate::type_filter::TypeFilter;
use crate::{SubscriptionError, Subscriptions};

impl Subscriptions {
    /// Describes the events that are not delivered yet. `app` is `None` for an app that is down.
    ///
    /// # Errors
    /// Fails if the store fails or a stored value cannot be decoded.
    pub async fn pending_notes(
        &self,
        keyspace: KeyspaceId,
        app: Option<&App>,
    ) -> Result<Vec<String>, SubscriptionError> {
        let mut notes = Vec::new();
        if let Some(app) = app.filter(|app| !app.subscriptions.is_empty()) {
            let live_statuses = self.live_statuses(&app.name).await;
            for (name, spec) in &app.subscriptions {
                if let Some(undelivered) =
                    self.find_undelivered(&live_statuses, keyspace, spec).await?
                {
                    notes.push(format!("subscription {name} has not delivered {undelivered}"));
                }
                notes.extend(self.dead_letter_note(keyspace, name).await?);
            }
        }
        let prefix = if app.is_some() { "the former " } else { "" };
        for name in self.stored_subscription_names(keyspace).await? {
            if app.is_none_or(|app| !app.subscriptions.contains_key(&name)) {
                let backlog = self.stored_backlog_note(keyspace, &name).await?;
                let dead = self.dead_letter_note(keyspace, &name).await?;
                notes.extend(backlog.into_iter().chain(dead).map(|note| format!("{prefix}{note}")));
            }
        }
        let delayed = self.count_delayed(keyspace).await?;
        notes.extend((delayed > 0).then(|| pluralize(delayed, "delayed event")));
        Ok(notes)
    }

    /// Counts the events that are scheduled for later.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn count_delayed(&self, keyspace: KeyspaceId) -> Result<u64, Error> {
        let mut request = RangeRequest::new(keyspace, KeyRange::prefix(TIMERS_PREFIX));
        request.count_only = true;
        Ok(self.store.range(request, Consistency::Linearizable).await?.count as u64)
    }

    /// Warns about possible renames when an app that was down comes up again, so that there is no
    /// previous manifest to compare with. If `app` adds a subscription, returns a note for each
    /// stored subscription that `app` lacks and that has a backlog.
    pub(super) async fn possible_rename_notes(
        &self,
        keyspace: KeyspaceId,
        app: &App,
    ) -> Result<Vec<String>, SubscriptionError> {
        let (mut names, mut notes) = (self.stored_subscription_names(keyspace).await?, Vec::new());
        if app.subscriptions.keys().all(|name| names.contains(name)) {
            return Ok(notes);
        }
        names.retain(|name| !app.subscriptions.contains_key(name));
        for name in names {
            if let Some(note) = self.stored_backlog_note(keyspace, &name).await? {
                notes.push(format!(
                    "the former {note}: if it was renamed, run `synod event replay NAME --from POSITION`; that sends \
                     duplicates of any events that were already delivered under another name"
                ));
            }
        }
        Ok(notes)
    }

    /// Describes the backlog of a subscription that is known only by its checkpoint. Its `on`
    /// filter is unknown, so events of every type count.
    async fn stored_backlog_note(
        &self,
        keyspace: KeyspaceId,
        name: &str,
    ) -> Result<Option<String>, SubscriptionError> {
        let (_, checkpoint) = self.load_checkpoint(keyspace, name).await?;
        let undelivered = self
            .find_undelivered_from_checkpoint(
                keyspace,
                &checkpoint,
                &TypeFilter::new(&["*".into()]),
            )
            .await?;
        Ok(undelivered.map(|undelivered| {
            format!("subscription {name} may still have to deliver {undelivered}")
        }))
    }

    async fn dead_letter_note(
        &self,
        keyspace: KeyspaceId,
        name: &str,
    ) -> Result<Option<String>, Error> {
        let dead = self.count_dead(keyspace, name).await?;
        Ok((dead > 0)
            .then(|| format!("subscription {name} has {}", pluralize(dead, "dead letter"))))
    }

    /// Returns the subscriptions that have a checkpoint, except those of rebuilds.
    async fn stored_subscription_names(&self, keyspace: KeyspaceId) -> Result<Vec<String>, Error> {
        let listing = list(&*self.store, keyspace, &[KeyRange::prefix(CHECKPOINTS_PREFIX)]).await?;
        let names =
            listing.kvs.iter().map(|kv| kv.key.to_text_lossy().split_off(CHECKPOINTS_PREFIX.len()));
        Ok(names.filter(|name| !is_rebuild(name)).collect())
    }
}
