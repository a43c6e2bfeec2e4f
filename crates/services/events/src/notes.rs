//! What a new manifest means for events that wait, in sentences for people.
//!
//! A subscription is known by its name. Whoever gives it another one leaves behind what it had not delivered, and whoever
//! puts an old one back has it go on where it was.

mod delayed;
mod pending;
mod undelivered;

use synod_spec::{App, StartAt, Subscription};

use crate::{SubscriptionError, Subscriptions};

impl Subscriptions {
    /// What it means for events that wait when `now` takes the place of `before`, in sentences for people.
    ///
    /// # Errors
    /// When the store fails, or a value in it can't be read.
    pub async fn notes(
        &self,
        before: Option<&App>,
        now: &App,
    ) -> Result<Vec<String>, SubscriptionError> {
        let nothing = Default::default();
        let (known, wanted) =
            (before.map_or(&nothing, |app| &app.subscriptions), &now.subscriptions);
        if known.is_empty() && wanted.is_empty() && before.is_none_or(|app| app.sagas.is_empty()) {
            return Ok(Vec::new());
        }
        if !self.keyspaces().has(&now.name).await? {
            return Ok(Vec::new());
        }
        let keyspace = self.keyspaces().of(&now.name).await?;
        // Else nobody delivers, and what is stored is all.
        let live = if known.is_empty() { Vec::new() } else { self.live(&now.name).await };
        let mut notes = Vec::new();
        let is_new = |spec: &&Subscription| !known.contains_key(&spec.name);
        for gone in known.values().filter(|spec| !wanted.contains_key(&spec.name)) {
            let dead = self.count_dead(keyspace, &gone.name).await?;
            if dead > 0 {
                let (name, s) = (&gone.name, if dead == 1 { "" } else { "s" });
                notes.push(format!(
                    "subscription {name} ends and leaves {dead} dead letter{s}: `synod subscription dead {name}` shows \
                     them; to have them delivered, put the name back first"
                ));
            }
            let Some(waiting) = self.waiting(&live, keyspace, gone).await? else { continue };
            let (name, from) = (&gone.name, waiting.from);
            let remedy = match successor(gone, wanted.values().filter(is_new)) {
                None => "they wait for a subscription of that name".to_owned(),
                Some(next) => {
                    let next = &next.name;
                    format!(
                        "if {next} takes its place, `synod event replay {next} --from {from}` delivers them"
                    )
                }
            };
            notes.push(format!(
                "subscription {name} ends and has not delivered {waiting}: {remedy}"
            ));
        }
        for spec in wanted.values() {
            let name = &spec.name;
            if let Some(old) = known.get(name).filter(|old| old.on != spec.on)
                && let Some(excluded) = self.excluded(&live, keyspace, old, spec).await?
            {
                let from = excluded.from;
                notes.push(format!(
                    "subscription {name} changes `on` and will not deliver {excluded}: keep the old types in `on` \
                     until they are delivered, or restore them and run `synod event replay {name} --from {from}`"
                ));
            }
            match known.get(name) {
                Some(old) if old.from != spec.from && spec.from == StartAt::Start => {
                    notes.push(format!(
                        "subscription {name} is there already, so `from` changes nothing: `synod event replay {name} \
                         --from start` delivers older events"
                    ));
                }
                Some(_) => {}
                None => {
                    let Some(waiting) = self.waiting(&live, keyspace, spec).await? else {
                        continue;
                    };
                    notes.push(format!(
                        "subscription {name} was there before, and goes on with {waiting}: `synod event replay {name} \
                         --from now` passes them over"
                    ));
                }
            }
        }
        notes.extend(match before {
            Some(before) => delayed::notes(&*self.store, keyspace, before, now).await?,
            None => self.replaced_while_down(keyspace, now).await?,
        });
        Ok(notes)
    }
}

/// Returns the new subscription that may be `gone` under another name: it has the same service, the same `on`, or both.
fn successor<'a>(
    gone: &Subscription,
    new: impl Iterator<Item = &'a Subscription>,
) -> Option<&'a Subscription> {
    let service = |spec: &Subscription| spec.to.as_ref().map(|to| to.service.clone());
    let differences = |spec: &&Subscription| (service(spec) != service(gone), spec.on != gone.on);
    new.filter(|spec| differences(spec) != (true, true)).min_by_key(differences)
}

/// Formats a count with its noun.
fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
