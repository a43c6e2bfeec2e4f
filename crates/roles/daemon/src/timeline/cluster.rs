//! Records the store's leader and membership changes on the timeline.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use synod_api::ClusterMember;
use synod_store::{Cluster, Consistency, Error, MemberId};
use synod_telemetry::{Telemetry, TimelineEvent};

/// Elections are rare, and the term reveals one that happened between polls.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ClusterSample {
    leader: Option<MemberId>,
    term: u64,
    /// Each member's name, and whether it is a learner.
    members: BTreeMap<MemberId, (String, bool)>,
}

/// Polls forever. Changes from before the start are not recorded again.
pub(super) async fn run(cluster: Arc<dyn Cluster>, telemetry: Telemetry, now_ms: fn() -> u64) {
    let mut previous: Option<ClusterSample> = None;
    loop {
        if let Ok(current) = poll(&*cluster).await {
            // The response may come from a lagging member.
            let is_stale = previous.as_ref().is_some_and(|previous| current.term < previous.term);
            if !is_stale {
                let before = previous.as_ref().unwrap_or(&current);
                for (kind, text) in changes(before, &current) {
                    let at_us = now_ms() * 1000;
                    telemetry.record_event(TimelineEvent {
                        at_us,
                        kind: kind.into(),
                        text,
                        ..TimelineEvent::default()
                    });
                }
                previous = Some(current);
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn poll(cluster: &dyn Cluster) -> Result<ClusterSample, Error> {
    let status = cluster.status().await?;
    let members = cluster.members(Consistency::Serializable).await?.into_iter();
    let name_of = |member: ClusterMember| member.display_name().to_owned();
    let members =
        members.map(|member| (member.id, (name_of(member.clone().into()), member.is_learner)));
    Ok(ClusterSample { leader: status.leader, term: status.term.get(), members: members.collect() })
}

/// Returns the kind and text of each change.
fn changes(before: &ClusterSample, after: &ClusterSample) -> Vec<(&'static str, String)> {
    let mut changes = Vec::new();
    let role = |is_learner: bool| if is_learner { "a learner" } else { "a voter" };
    for (id, (name, is_learner)) in &after.members {
        match before.members.get(id) {
            None => changes.push(("members", format!("{name} was added as {}", role(*is_learner)))),
            Some((_, was_learner)) if was_learner != is_learner => {
                changes.push(("members", format!("{name} is now {}", role(*is_learner))));
            }
            Some(_) => {}
        }
    }
    let gone = before.members.iter().filter(|(id, _)| !after.members.contains_key(id));
    changes.extend(gone.map(|(_, (name, _))| ("members", format!("{name} was removed"))));
    // A single member re-elects itself at each start, which is not worth an event.
    if after.members.len() > 1 && (before.leader, before.term) != (after.leader, after.term) {
        let name = |id: &MemberId| match after.members.get(id) {
            Some((name, _)) => name.clone(),
            None => id.to_string(),
        };
        let term = after.term;
        let text = match &after.leader {
            Some(leader) => format!("{} became the store's leader in term {term}", name(leader)),
            None => format!("the store has no leader in term {term}, and accepts no writes"),
        };
        changes.push(("leader", text));
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(leader: Option<u64>, term: u64, members: &[(u64, bool)]) -> ClusterSample {
        let member =
            |(id, is_learner): &(u64, bool)| (MemberId::new(*id), (format!("n{id}"), *is_learner));
        let members = members.iter().map(member).collect();
        ClusterSample { leader: leader.map(MemberId::new), term, members }
    }

    #[test]
    fn records_leader_and_membership_changes() {
        let recorded = |before: &ClusterSample, after: &ClusterSample| {
            changes(before, after).into_iter().map(|(_, text)| text).collect::<Vec<_>>()
        };
        let three = [(1, false), (2, false), (3, true)];
        let before = sample(Some(1), 4, &three);
        assert_eq!(recorded(&before, &before), [""; 0]);
        assert_eq!(
            recorded(&before, &sample(Some(2), 5, &three)),
            ["n2 became the store's leader in term 5"]
        );
        assert_eq!(
            recorded(&before, &sample(None, 5, &three)),
            ["the store has no leader in term 5, and accepts no writes"]
        );
        let other = [(2, false), (3, false), (4, true)];
        assert_eq!(
            recorded(&before, &sample(Some(1), 4, &other)),
            ["n3 is now a voter", "n4 was added as a learner", "n1 was removed"]
        );
        let alone = [(1, false)];
        assert_eq!(recorded(&sample(None, 1, &alone), &sample(Some(1), 2, &alone)), [""; 0]);
    }
}
