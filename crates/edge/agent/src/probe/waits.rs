//! How long to wait from one question to the next.

use std::time::Duration;

use synod_base::Backoff;

/// The first wait after an instance starts or fails. Each further one is twice as long.
const FIRST: Duration = Duration::from_millis(20);

/// How an instance took the last question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Taken {
    /// It passed.
    Well,
    /// It failed, and takes requests all the same.
    Slowly,
    /// It failed, and takes no requests.
    Not,
}

/// The waits between questions: long while the instance is well, short while somebody may wait for it,
/// and growing while it is busy, since each question is one more thing that it has to do.
#[derive(Debug)]
pub(super) struct Waits {
    previous: Duration,
    /// The longest while it takes no requests.
    every: Duration,
    well_every: Duration,
}

impl Waits {
    pub(super) fn new(every: Duration, well_every: Duration) -> Self {
        Self { previous: Duration::ZERO, every, well_every }
    }

    pub(super) fn next(&mut self, taken: Taken) -> Duration {
        let most = match taken {
            Taken::Well => {
                self.previous = Duration::ZERO;
                return self.well_every;
            }
            Taken::Slowly => self.well_every.max(self.every),
            Taken::Not => self.every,
        };
        self.previous = Backoff::new(FIRST, most).after(self.previous);
        self.previous
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_grow_until_the_instance_is_well() {
        let [every, well_every] = [250, 10_000].map(Duration::from_millis);
        let mut waits = Waits::new(every, well_every);
        let mut next = |taken| waits.next(taken).as_millis();
        assert_eq!([Taken::Not; 6].map(&mut next), [20, 40, 80, 160, 250, 250]);
        assert_eq!(next(Taken::Well), 10_000);
        assert_eq!([Taken::Not; 2].map(&mut next), [20, 40]);
        let slowly = [80, 160, 320, 640, 1_280, 2_560, 5_120, 10_000, 10_000];
        assert_eq!([Taken::Slowly; 9].map(&mut next), slowly);
        assert_eq!(next(Taken::Not), 250);
    }
}
