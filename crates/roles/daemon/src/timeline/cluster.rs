//! Who leads the members of the store, and who belongs to them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use synod_api::ClusterMember;
use synod_store::{Cluster, Consistency, Error, MemberId};
use synod_telemetry::{Telemetry, TimelineEvent};

/// Elections are rare, and a change of leaders is told apart by its term whenever somebody looks.
const EVERY: Duration = Duration::from_secs(5);

/// The members at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Seen {
    leader: Option<MemberId>,
    term: u64,
    /// What each is called, and whether it has no vote.
    members: BTreeMap<MemberId, (String, bool)>,
}

/// Looks for ever. What has happened before is not told again.
pub(super) async fn run(cluster: Arc<dyn Cluster>, telemetry: Telemetry, now_ms: fn() -> u64) {
    let mut known: Option<Seen> = None;
    loop {
        if let Ok(seen) = look(&*cluster).await {
            // Another member may have been asked that has not heard the newest.
            let is_old = known.as_ref().is_some_and(|known| seen.term < known.term);
            if !is_old {
                let before = known.as_ref().unwrap_or(&seen);
                for (kind, text) in changes(before, &seen) {
                    let at_us = now_ms() * 1000;
                    telemetry.record_event(TimelineEvent {
                        at_us,
                        kind: kind.into(),
                        text,
                        ..TimelineEvent::default()
                    });
                }
                known = Some(seen);
            }
        }
        tokio::time::sleep(EVERY).await;
    }
}

async fn look(cluster: &dyn Cluster) -> Result<Seen, Error> {
    let status = cluster.status().await?;
    let members = cluster.members(Consistency::Serializable).await?.into_iter();
    let called = |member: ClusterMember| member.display_name().to_owned();
    let members =
        members.map(|member| (member.id, (called(member.clone().into()), member.is_learner)));
    Ok(Seen { leader: status.leader, term: status.term.get(), members: members.collect() })
}

/// What has changed, as kinds and texts.
fn changes(before: &Seen, after: &Seen) -> Vec<(&'static str, String)> {
    let mut changes = Vec::new();
    let voter = |is_learner: bool| if is_learner { "without a vote" } else { "with a vote" };
    for (id, (name, is_learner)) in &after.members {
        match before.members.get(id) {
            None => changes.push(("members", format!("{name} was added {}", voter(*is_learner)))),
            Some((_, was)) if was != is_learner => {
                changes.push(("members", format!("{name} goes on {}", voter(*is_learner))));
            }
            Some(_) => {}
        }
    }
    let gone = before.members.iter().filter(|(id, _)| !after.members.contains_key(id));
    changes.extend(gone.map(|(_, (name, _))| ("members", format!("{name} was removed"))));
    // A sole member leads itself anew at each start.
    if after.members.len() > 1 && (before.leader, before.term) != (after.leader, after.term) {
        let name = |id: &MemberId| match after.members.get(id) {
            Some((name, _)) => name.clone(),
            None => id.to_string(),
        };
        let term = after.term;
        let text = match &after.leader {
            Some(leader) => format!("{} leads the store since term {term}", name(leader)),
            None => format!("the store has no leader in term {term}, and takes no writes"),
        };
        changes.push(("leader", text));
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(leader: Option<u64>, term: u64, members: &[(u64, bool)]) -> Seen {
        let member = |(id, learns): &(u64, bool)| (MemberId::new(*id), (format!("n{id}"), *learns));
        let members = members.iter().map(member).collect();
        Seen { leader: leader.map(MemberId::new), term, members }
    }

    #[test]
    fn leaders_and_members_are_told_when_they_change() {
        let told = |before: &Seen, after: &Seen| {
            changes(before, after).into_iter().map(|(_, text)| text).collect::<Vec<_>>()
        };
        let three = [(1, false), (2, false), (3, true)];
        let before = seen(Some(1), 4, &three);
        assert_eq!(told(&before, &before), [""; 0]);
        assert_eq!(told(&before, &seen(Some(2), 5, &three)), ["n2 leads the store since term 5"]);
        assert_eq!(
            told(&before, &seen(None, 5, &three)),
            ["the store has no leader in term 5, and takes no writes"]
        );
        let other = [(2, false), (3, false), (4, true)];
        assert_eq!(
            told(&before, &seen(Some(1), 4, &other)),
            ["n3 goes on with a vote", "n4 was added without a vote", "n1 was removed"]
        );
        let alone = [(1, false)];
        assert_eq!(told(&seen(None, 1, &alone), &seen(Some(1), 2, &alone)), [""; 0]);
    }
}
