//! Warns users about the effect of a new manifest on undelivered events.
//!
//! A subscription is identified by its name. Renaming it abandons its undelivered events, and
//! restoring an old name resumes from the old checkpoint.

mod delayed;
mod pending;
mod undelivered;

use synod_spec::{App, StartAt, Subscription};

use crate::{SubscriptionError, Subscriptions};

impl Subscriptions {
    /// Describes the effect on undelivered events of replacing the manifest `before` with `after`.
    ///
    /// # Errors
    /// Fails if the store fails or a stored value cannot be decoded.
    pub async fn update_notes(
        &self,
        before: Option<&App>,
        after: &App,
    ) -> Result<Vec<String>, SubscriptionError> {
        let empty = Default::default();
        let (old_specs, new_specs) =
            (before.map_or(&empty, |app| &app.subscriptions), &after.subscriptions);
        if old_specs.is_empty()
            && new_specs.is_empty()
            && before.is_none_or(|app| app.sagas.is_empty())
        {
            return Ok(Vec::new());
        }
        if !self.keyspaces().exists(&after.name).await? {
            return Ok(Vec::new());
        }
        let keyspace = self.keyspaces().get_or_create(&after.name).await?;
        // Without existing subscriptions there is no live status to query.
        let live =
            if old_specs.is_empty() { Vec::new() } else { self.live_statuses(&after.name).await };
        let mut notes = Vec::new();
        let is_new = |spec: &&Subscription| !old_specs.contains_key(&spec.name);
        for removed in old_specs.values().filter(|spec| !new_specs.contains_key(&spec.name)) {
            let dead = self.count_dead(keyspace, &removed.name).await?;
            if dead > 0 {
                let (name, s) = (&removed.name, if dead == 1 { "" } else { "s" });
                notes.push(format!(
                    "subscription {name} is removed and leaves {dead} dead letter{s}: `synod \
                     subscription dead {name}` shows them; to deliver them, restore the \
                     subscription first"
                ));
            }
            let Some(undelivered) = self.find_undelivered(&live, keyspace, removed).await? else {
                continue;
            };
            let (name, from) = (&removed.name, undelivered.from);
            let hint = match successor(removed, new_specs.values().filter(is_new)) {
                None => "they wait for a subscription of that name".to_owned(),
                Some(next) => {
                    let next = &next.name;
                    format!(
                        "if {next} replaces it, `synod event replay {next} --from {from}` \
                         delivers them"
                    )
                }
            };
            notes.push(format!(
                "subscription {name} is removed and has not delivered {undelivered}: {hint}"
            ));
        }
        for spec in new_specs.values() {
            let name = &spec.name;
            if let Some(old) = old_specs.get(name).filter(|old| old.on != spec.on)
                && let Some(excluded) = self.find_newly_excluded(&live, keyspace, old, spec).await?
            {
                let from = excluded.from;
                notes.push(format!(
                    "subscription {name} changes `on` and will not deliver {excluded}: keep the old types in `on` \
                     until they are delivered, or restore them and run `synod event replay {name} --from {from}`"
                ));
            }
            match old_specs.get(name) {
                Some(old) if old.from != spec.from && spec.from == StartAt::Start => {
                    notes.push(format!(
                        "subscription {name} already exists, so `from` has no effect: `synod \
                         event replay {name} --from start` delivers older events"
                    ));
                }
                Some(_) => {}
                None => {
                    let Some(undelivered) = self.find_undelivered(&live, keyspace, spec).await?
                    else {
                        continue;
                    };
                    notes.push(format!(
                        "subscription {name} existed before and resumes with {undelivered}: \
                         `synod event replay {name} --from now` skips them"
                    ));
                }
            }
        }
        notes.extend(match before {
            Some(before) => {
                delayed::lost_consumer_notes(&*self.store, keyspace, before, after).await?
            }
            None => self.possible_rename_notes(keyspace, after).await?,
        });
        Ok(notes)
    }
}

/// Returns the new subscription that may be `removed` under another name: it has the same service,
/// the same `on`, or both.
fn successor<'a>(
    removed: &Subscription,
    new: impl Iterator<Item = &'a Subscription>,
) -> Option<&'a Subscription> {
    let service = |spec: &Subscription| spec.to.as_ref().map(|to| to.service.clone());
    let differences =
        |spec: &&Subscription| (service(spec) != service(removed), spec.on != removed.on);
    new.filter(|spec| differences(spec) != (true, true)).min_by_key(differences)
}

/// Formats a count with its noun.
fn pluralize(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
