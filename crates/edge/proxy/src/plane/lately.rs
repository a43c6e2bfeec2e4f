//! What services were asked in the last minutes, slice by slice.

use std::collections::VecDeque;

use crate::Served;

/// How long a slice is.
pub const SLICE_US: u64 = 5_000_000;

/// A quarter of an hour, and a minute to compare its beginning with.
const SLICES_MAX: u64 = 192;

/// Counts of so many services and routes are remembered in all slices together, which is a few megabytes.
const COUNTS_MAX: usize = 20_000;

/// The newest requests. Times are in microseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lately {
    /// All requests since then are here.
    pub since_us: u64,
    /// Each slice that had requests, by its beginning, the oldest first.
    pub slices: VecDeque<(u64, Vec<Served>)>,
}

impl Lately {
    pub(super) fn count(&mut self, now_us: u64, services: &[Served]) {
        let from_us = now_us - now_us % SLICE_US;
        // After the clock was set back, slices would lie ahead.
        self.slices.retain(|(at_us, _)| *at_us <= from_us);
        self.since_us = self.since_us.min(now_us);
        if self.slices.back().is_none_or(|(at_us, _)| *at_us < from_us) {
            self.forget(from_us);
            self.slices.push_back((from_us, Vec::new()));
        }
        let (_, slice) = self.slices.back_mut().expect("there is one by now");
        for more in services {
            let place = slice.binary_search_by(|one| {
                (&one.service, &one.route).cmp(&(&more.service, &more.route))
            });
            match place {
                Ok(place) => slice[place].add(more),
                Err(place) => slice.insert(place, more.clone()),
            }
        }
    }

    fn forget(&mut self, now_us: u64) {
        let mut counts: usize = self.slices.iter().map(|(_, slice)| slice.len()).sum();
        while let Some((at_us, slice)) = self.slices.front()
            && (counts > COUNTS_MAX || at_us + SLICES_MAX * SLICE_US < now_us)
        {
            counts -= slice.len();
            self.since_us = at_us + SLICE_US;
            self.slices.pop_front();
        }
    }

    /// Those of an app, in the slices that begin at `since_us` or later.
    pub(super) fn of(&self, app: &str, since_us: u64) -> Self {
        let is_own = |one: &&Served| one.service.split_once('/').is_some_and(|(of, _)| of == app);
        let slices = self.slices.iter().filter(|(at_us, _)| *at_us >= since_us);
        let slices =
            slices.map(|(at_us, all)| (*at_us, all.iter().filter(is_own).cloned().collect()));
        Self { since_us: self.since_us, slices: slices.collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn served(service: &str) -> Served {
        Served { service: service.into(), answers: [(200, 1)].into(), ..Served::default() }
    }

    #[test]
    fn requests_are_summed_by_slice_until_they_are_old() {
        let mut lately = Lately::default();
        let counts = |lately: &Lately| -> Vec<(u64, u64)> {
            let slices = lately.of("shop", 0).slices.into_iter();
            slices
                .map(|(at, all)| (at / SLICE_US, all.iter().map(Served::requests).sum()))
                .collect()
        };
        lately.count(1, &[served("shop/web"), served("shopping/web")]);
        lately.count(2, &[served("shop/web")]);
        lately.count(SLICE_US, &[served("shop/web")]);
        assert_eq!(counts(&lately), [(0, 2), (1, 1)]);
        lately.count((SLICES_MAX + 1) * SLICE_US, &[served("shop/web")]);
        assert_eq!(counts(&lately), [(1, 1), (SLICES_MAX + 1, 1)]);
        assert_eq!(lately.since_us, SLICE_US);
    }
}
