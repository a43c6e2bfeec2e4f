//! Picks endpoints by their recent failures and latency. Times are measured from any fixed instant.

mod ejection;
mod latency;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use synod_spec::{Balance, Breaker, Resilience};

use ejection::EjectionState;
use latency::LatencyEstimate;

/// The health of one cluster's endpoints.
#[derive(Debug)]
pub struct HealthBalancer<A = SocketAddr> {
    breaker: Option<Breaker>,
    balance: Balance,
    endpoints: BTreeMap<A, EndpointHealth>,
    cursor: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct EndpointHealth {
    ejection: EjectionState,
    latency: LatencyEstimate,
}

/// An attempt in progress, which must be passed to [`HealthBalancer::finish`].
#[derive(Debug)]
#[must_use]
pub struct AttemptTicket<A = SocketAddr> {
    /// The endpoint's index among the candidates.
    pub index: usize,
    address: A,
    epoch: u64,
}

/// An attempt's result, as evidence of its endpoint's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptOutcome {
    Failure,
    Success,
    /// The attempt ended because of its client.
    Unknown,
}

impl<A: Clone + Ord> HealthBalancer<A> {
    #[must_use]
    pub fn new(settings: &Resilience) -> Self {
        let balance = settings.balance.unwrap_or(Balance::RoundRobin);
        Self { breaker: settings.breaker, balance, endpoints: BTreeMap::new(), cursor: 0 }
    }

    /// Replaces the endpoints. Those that remain keep their state, except for ejections that now
    /// exceed the cap.
    pub fn set_endpoints(&mut self, addresses: &[A], now: Duration) {
        let fastest = self.healthy_latencies().min().unwrap_or_default();
        let new =
            EndpointHealth { latency: LatencyEstimate::new(fastest, now), ..Default::default() };
        let health = |address| self.endpoints.get(address).copied().unwrap_or(new);
        self.endpoints =
            addresses.iter().map(|address| (address.clone(), health(address))).collect();
        let max = self.ejected_max();
        let ejected = self.endpoints.values_mut().filter(|health| health.ejection.is_ejected());
        ejected.skip(max).for_each(|health| health.ejection.readmit(now));
    }

    /// Picks one of `candidates`, preferring those that the request has not `tried`. Returns `None`
    /// if all are ejected.
    pub fn pick(
        &mut self,
        candidates: &[A],
        tried: &[A],
        now: Duration,
        random: u64,
    ) -> Option<AttemptTicket<A>> {
        self.pick_ranked(candidates, &vec![(); candidates.len()], tried, now, random)
    }

    /// Like [`pick`](Self::pick), but also prefers the lowest of `ranks`, one for each candidate.
    pub fn pick_ranked(
        &mut self,
        candidates: &[A],
        ranks: &[impl Ord],
        tried: &[A],
        now: Duration,
        random: u64,
    ) -> Option<AttemptTicket<A>> {
        // A request with an older configuration may have candidates that are no longer known.
        let health =
            |index: usize| self.endpoints.get(&candidates[index]).copied().unwrap_or_default();
        let tries = |index: &usize| tried.iter().filter(|it| **it == candidates[*index]).count();
        let mut eligible: Vec<usize> = (0..candidates.len())
            .filter(|index| health(*index).ejection.is_available(now))
            .collect();
        let order = |index: &usize| (tries(index), &ranks[*index]);
        let best = eligible.iter().map(order).min()?;
        eligible.retain(|index| order(index) == best);

        let nth = |n: usize| eligible[n % eligible.len()];
        let (first, offset) = ((random >> 40) as usize, (random & 0xff_ffff) as usize);
        let probe = eligible.iter().find(|index| health(**index).ejection.is_ejected());
        let index = match (probe, self.balance) {
            (Some(index), _) if tried.is_empty() => *index,
            (_, Balance::Latency) => {
                let second = first + 1 + offset % (eligible.len() - 1).max(1);
                std::cmp::min_by_key(nth(first), nth(second), |it| health(*it).latency.cost(now))
            }
            (_, Balance::RoundRobin) if tried.is_empty() => {
                self.cursor = self.cursor.wrapping_add(1);
                nth(self.cursor)
            }
            // If retries moved the cursor, each request could start at the failing endpoint.
            (_, Balance::RoundRobin) => nth(first),
        };
        let address = candidates[index].clone();
        let epoch = self.endpoints.get_mut(&address).map_or(0, |health| {
            health.latency.start();
            health.ejection.start(now)
        });
        Some(AttemptTicket { index, address, epoch })
    }

    /// Records an attempt that kept its client waiting for `latency`. Returns whether this ejected
    /// the endpoint.
    pub fn finish(
        &mut self,
        ticket: &AttemptTicket<A>,
        outcome: AttemptOutcome,
        mut latency: Duration,
        now: Duration,
    ) -> bool {
        let mut may_eject = false;
        if outcome == AttemptOutcome::Failure {
            // A failure must look slower than any success, however fast it was.
            let slowest = self.healthy_latencies().max().unwrap_or_default();
            latency = latency.max(slowest.saturating_mul(4));
            let ejected = self.endpoints.values().filter(|health| health.ejection.is_ejected());
            may_eject = ejected.count() < self.ejected_max();
        }
        let Some(health) = self.endpoints.get_mut(&ticket.address) else { return false };
        health.latency.finish(outcome, latency, now);
        self.breaker.is_some_and(|breaker| {
            health.ejection.finish(ticket.epoch, outcome, breaker, may_eject, now)
        })
    }

    fn healthy_latencies(&self) -> impl Iterator<Item = Duration> {
        self.endpoints.values().filter_map(|health| health.latency.last_success())
    }

    /// Rounds down, but lets any positive cap eject one of several endpoints.
    fn ejected_max(&self) -> usize {
        let percent = self.breaker.map_or(0, |breaker| breaker.max_ejected_percent) as usize;
        let count = self.endpoints.len();
        (count * percent / 100).max(usize::from(percent > 0 && count > 1))
    }
}

#[cfg(test)]
mod tests;
