//! Validates a service's rollout, autoscaling, schedule and singleton settings.

use std::time::Duration;

use synod_delivery::CronSchedule;
use synod_spec::{Autoscale, BasisPoints, Kind, RolloutPolicy, Service};

const DAY: Duration = Duration::from_secs(86_400);

pub(super) fn check(service: &Service) -> Result<(), String> {
    require(service.update_parallel != Some(0), "`update_parallel` must be at least 1")?;
    let is_replicated =
        service.kind == Kind::Service && service.external.is_none() && !service.place.per_node;
    if service.singleton {
        require(service.instances == 1 && !service.place.per_node, "a singleton has one instance")?;
    }
    if let Some(policy) = &service.rollout {
        require(
            is_replicated && !service.singleton,
            "a task, a daemon, a singleton or an external service cannot have a rollout",
        )?;
        check_rollout(policy)?;
    }
    if let Some(autoscale) = service.autoscale {
        if let Some(obstacle) = service.scaling_obstacle() {
            return Err(format!("it cannot be autoscaled, because {obstacle}"));
        }
        check_autoscale(autoscale, service.instances)?;
    }
    if let Some(schedule) = &service.schedule {
        require(service.kind == Kind::Task, "only a task can have a schedule")?;
        require((1..=100).contains(&schedule.history), "`history` must be from 1 to 100")?;
        if let Some(cron) = &schedule.cron {
            CronSchedule::new(cron, &schedule.zone).map_err(|error| error.to_string())?;
        }
    }
    Ok(())
}

fn check_rollout(policy: &RolloutPolicy) -> Result<(), String> {
    let bounded = [&[BasisPoints::ZERO][..], &policy.steps, &[BasisPoints::ALL]].concat();
    let is_canary = !policy.steps.is_empty() && bounded.is_sorted_by(|a, b| a < b);
    require(
        is_canary || policy.is_blue_green(),
        "the rollout needs ascending steps above 0% and below 100%, or exactly 0% and 100%",
    )?;
    require(
        policy.hold < policy.deadline && policy.deadline <= 365 * DAY,
        "the rollout's deadline must be longer than its hold, and at most a year",
    )?;
    let Some(gate) = policy.gate else { return Ok(()) };
    require(gate.errors.or(gate.p99).is_some(), "the gate needs a limit on errors or p99")?;
    require(gate.errors <= Some(BasisPoints::ALL), "the gate's errors must be at most 100%")?;
    require(gate.p99.is_none() || is_canary, "a blue-green gate cannot compare p99")?;
    require(gate.requests > 0, "the gate's `requests` must be at least 1")
}

fn check_autoscale(autoscale: Autoscale, instances: u32) -> Result<(), String> {
    let Autoscale { min, max, cpu, requests_per_hour, lag, window } = autoscale;
    require(
        [1, min, instances, max, 1000].is_sorted(),
        "autoscaling needs 1 <= min <= instances <= max <= 1000",
    )?;
    let targets = [cpu.map(|cpu| cpu.0.into()), requests_per_hour, lag];
    require(
        targets.into_iter().flatten().min() > Some(0),
        "autoscaling needs a target, and each must be above 0",
    )?;
    require((Duration::from_secs(1)..=DAY).contains(&window), "the window must be from 1s to 24h")
}

fn require(holds: bool, rule: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(rule.to_owned()) }
}
