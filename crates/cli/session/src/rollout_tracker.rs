//! Follows the rollouts of one app for a command that waits.
//!
//! An app is settled again after a revert, and keeps the record of the rollout. The status alone
//! therefore does not show whether the command's own change has failed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use synod_client::AdminClient;
use synod_jobs::{AppStatus, ApplyPlan, ServiceStatus};
use synod_operation::{Failure, FailureKind};
use synod_placement::{Desired, Instance, JobState, Rollout, RolloutPhase};
use synod_term::{Terminal, printable};

use crate::rollout_text::{headline, overdue_reason, report};

/// The time between two printed measurements of one step.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// Follows the rollouts that it is given, and each one that it sees open.
#[derive(Clone, Debug, Default)]
pub struct RolloutTracker {
    by_service: BTreeMap<String, FollowedRollout>,
}

#[derive(Clone, Debug)]
struct FollowedRollout {
    id: u64,
    has_ended: bool,
    printed_headline: String,
    /// The last reason for waiting, without its numbers, which change every second.
    printed_reason: Option<String>,
    printed_at: Instant,
}

impl RolloutTracker {
    pub fn from_plan(plan: &ApplyPlan) -> Self {
        let mut tracker = Self::default();
        plan.rollouts.iter().for_each(|rollout| tracker.follow(&rollout.service, rollout.id));
        tracker
    }

    /// Follows a rollout, unless the outcome of the service's previous one is still unreported.
    pub fn follow(&mut self, service: &str, id: u64) {
        if self.by_service.get(service).is_none_or(|known| known.has_ended && known.id != id) {
            let followed = FollowedRollout {
                id,
                has_ended: false,
                printed_headline: String::new(),
                printed_reason: None,
                printed_at: Instant::now(),
            };
            self.by_service.insert(service.to_owned(), followed);
        }
    }

    /// Treats the rollouts that have halted in `status` as already reported.
    pub fn ignore_halted(&mut self, status: &AppStatus) {
        for service in &status.services {
            if let Some(open) = open_rollout(service).filter(|it| it.phase == RolloutPhase::Halted)
            {
                self.follow(&service.name, open.id);
                self.by_service.entry(service.name.clone()).and_modify(|it| it.has_ended = true);
            }
        }
    }

    /// Returns the lines to print for a new status. Call [`Self::take_failure`] next.
    pub fn progress(&mut self, status: &AppStatus, terminal: &Terminal) -> Vec<String> {
        let mut lines = Vec::new();
        for service in &status.services {
            if let Some(open) = open_rollout(service) {
                self.follow(&service.name, open.id);
            }
            let both = self.by_service.get_mut(&service.name).zip(service.rollout.as_ref());
            let Some((followed, rollout)) = both else { continue };
            if followed.id != rollout.state.id || rollout.state.failure.is_some() {
                continue;
            }
            let headline = headline(service, rollout);
            let is_due = followed.printed_at.elapsed() >= REPORT_INTERVAL;
            let reason = overdue_reason(rollout);
            let kind = reason.map(|reason| reason.replace(|c: char| !c.is_alphabetic(), ""));
            if followed.printed_headline != headline {
                lines.push(headline.clone());
                followed.printed_reason = None;
            } else if is_due && is_advancing(service) && !terminal.can_redraw() {
                lines.extend(report(service, terminal));
                followed.printed_reason = kind;
            } else if let Some(reason) =
                reason.filter(|_| is_due || followed.printed_reason != kind)
            {
                let (app, name) = (&status.app, &service.name);
                lines.push(format!("{app}/{name}: waiting: {}", printable(reason, false)));
                followed.printed_reason = kind;
            } else {
                continue;
            }
            (followed.printed_headline, followed.printed_at) = (headline, Instant::now());
        }
        lines
    }

    /// Returns an error for the rollouts that were reverted, halted or superseded, once for each.
    pub async fn take_failure(
        &mut self,
        client: &AdminClient,
        status: &AppStatus,
        terminal: &Terminal,
    ) -> Option<Failure> {
        let (mut failed, mut superseded, mut reverted) = (Vec::new(), Vec::new(), None);
        for (name, followed) in self.by_service.iter_mut().filter(|(_, it)| !it.has_ended) {
            let service = status.services.iter().find(|service| service.name == *name);
            let current = service.and_then(|it| Some((it, &it.rollout.as_ref()?.state)));
            let subject = format!("the rollout of {}/{name}", status.app);
            match current.filter(|(_, rollout)| rollout.id == followed.id) {
                None => superseded.push(format!("{subject} was superseded by a newer change")),
                Some((service, rollout)) => match rollout.phase {
                    RolloutPhase::Promoted => {}
                    RolloutPhase::Halted => failed.extend(report(service, terminal)),
                    RolloutPhase::Reverted => {
                        failed.extend(report(service, terminal));
                        reverted = Some(rollout);
                    }
                    _ if service.desired == JobState::Run => continue,
                    _ => superseded.push(format!("{subject} was stopped by another command")),
                },
            }
            followed.has_ended = true;
        }
        if let Some(rollout) = reverted {
            failed.extend(describe_revert(client, &status.app, rollout).await);
        }
        // A revert also replaces other services, which then only look superseded.
        if !failed.is_empty() {
            return Some(Failure::new(FailureKind::Failed, failed.join("\n")));
        }
        (!superseded.is_empty()).then(|| Failure::new(FailureKind::Conflict, superseded.join("\n")))
    }
}

/// Describes the release that reverted `rollout`. Its message names the services that it left out.
pub async fn describe_revert(client: &AdminClient, app: &str, rollout: &Rollout) -> Option<String> {
    let own = *rollout.releases.last().filter(|_| rollout.phase == RolloutPhase::Reverted)?;
    let releases = client.app(app).list_releases().await.ok()?.releases;
    let revert = releases.iter().rfind(|it| {
        it.number > own && it.note.author == "synod" && it.note.message.starts_with("the rollout")
    })?;
    Some(format!("the revert is release {}: {}", revert.number, revert.note.message))
}

/// Returns the rollout of a running service, unless it was promoted or reverted.
pub fn open_rollout(service: &ServiceStatus) -> Option<&Rollout> {
    let rollout = &service.rollout.as_ref()?.state;
    let has_ended = matches!(rollout.phase, RolloutPhase::Promoted | RolloutPhase::Reverted);
    (!has_ended && service.desired == JobState::Run).then_some(rollout)
}

/// Returns whether the service has a rollout that continues without an operator.
pub fn is_advancing(service: &ServiceStatus) -> bool {
    open_rollout(service)
        .is_some_and(|it| !matches!(it.phase, RolloutPhase::Halted | RolloutPhase::Paused))
}

/// Returns the services whose rollout is paused, followed by those that wait for them.
pub fn awaiting_promotion(status: &AppStatus) -> Vec<&str> {
    with_waiting_dependents(status, paused(status).collect())
}

/// Fails if the update of a selected service waits for a halted rollout, which only an operator ends.
pub fn check_halted_needs(
    status: &AppStatus,
    is_selected: impl Fn(&ServiceStatus) -> bool,
) -> Result<(), Failure> {
    for need in &status.services {
        let Some(halted) = open_rollout(need).filter(|it| it.phase == RolloutPhase::Halted) else {
            continue;
        };
        let waiting = with_waiting_dependents(status, vec![&need.name]);
        let mut selected = status.services.iter().filter(|service| is_selected(service));
        if let Some(service) = selected.find(|service| waiting[1..].contains(&&*service.name)) {
            let message = format!(
                "the change of {}/{} is stored, and waits for {}: {}",
                status.app,
                service.name,
                need.name,
                halted.describe()
            );
            return Err(Failure::new(FailureKind::Failed, message));
        }
    }
    Ok(())
}

fn with_waiting_dependents<'a>(status: &'a AppStatus, mut names: Vec<&'a str>) -> Vec<&'a str> {
    let is_waiting = |it: &Instance| it.desired == Desired::Hold && it.failures == 0;
    while let Some(dependent) = status.services.iter().find(|service| {
        !names.contains(&&*service.name)
            && service.needs.iter().any(|need| names.contains(&&*need.service))
            && service.instances.iter().any(|report| is_waiting(&report.instance))
    }) {
        names.push(&dependent.name);
    }
    names
}

/// Returns one line for each paused rollout, with the commands that end the pause.
pub fn promotion_hints(status: &AppStatus) -> impl Iterator<Item = String> {
    paused(status).map(|service| {
        let name = format!("{}/{service}", status.app);
        format!(
            "{name} is paused, and updates of services that need it wait too: `synod rollout \
             promote {name}` continues, and `synod rollout abort {name}` ends the rollout"
        )
    })
}

fn paused(status: &AppStatus) -> impl Iterator<Item = &str> {
    let is_paused = |service: &&ServiceStatus| {
        open_rollout(service).is_some_and(|it| it.phase == RolloutPhase::Paused)
    };
    status.services.iter().filter(is_paused).map(|service| &*service.name)
}
