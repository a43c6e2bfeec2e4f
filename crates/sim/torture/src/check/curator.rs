//! Checks that a Curator lock never has two holders whose sessions are live.
//!
//! The input is the output of `interop/zookeeper/java/LockWorker.java`, whose class comment defines it.
//! A session can expire before its worker notices, so only a successful write proves that it was live.

use std::collections::{BTreeMap, BTreeSet};

/// Returns the number of holds, or the first violation.
pub(crate) fn check(output: &str) -> Result<usize, String> {
    let mut lock = LockState::default();
    for (index, line) in output.lines().enumerate() {
        lock.apply(line)
            .map_err(|problem| format!("Curator's lock, line {} ({line}): {problem}", index + 1))?;
    }
    Ok(lock.czxids.len())
}

#[derive(Default)]
struct LockState<'a> {
    /// The czxids of the lock nodes of all holds so far.
    czxids: BTreeSet<u64>,
    /// The current hold of each worker.
    holds: BTreeMap<&'a str, Hold>,
    /// The highest czxid at each worker's last release. The worker creates its next lock node later.
    floors: BTreeMap<&'a str, u64>,
}

struct Hold {
    czxid: u64,
    /// The highest czxid when the worker started its write.
    highest_before_write: Option<u64>,
}

impl<'a> LockState<'a> {
    fn apply(&mut self, line: &'a str) -> Result<(), String> {
        let highest = self.czxids.last().copied().unwrap_or_default();
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["acquired", worker, _, czxid] => {
                self.acquire(worker, czxid.parse().map_err(|_| "the czxid is not a number")?)?;
            }
            ["proving", worker, _, _] => self.hold(worker)?.highest_before_write = Some(highest),
            ["live", worker, _, _] => {
                let Hold { czxid, highest_before_write } = *self.hold(worker)?;
                let other = highest_before_write.ok_or("the worker has started no write")?;
                if other > czxid {
                    return Err(format!(
                        "the holder with czxid {czxid} was still live after the one with czxid {other} had \
                         acquired the lock"
                    ));
                }
            }
            ["releasing", worker, _] => {
                self.holds.remove(worker).ok_or("the worker holds no lock")?;
                self.floors.insert(worker, highest);
            }
            _ => return Err("the line is not an event".into()),
        }
        Ok(())
    }

    fn acquire(&mut self, worker: &'a str, czxid: u64) -> Result<(), String> {
        if !self.czxids.insert(czxid) {
            return Err("an earlier holder had the same czxid".into());
        }
        if let Some(floor) = self.floors.get(worker).filter(|floor| **floor > czxid) {
            return Err(format!("the czxid is below {floor}, which an older lock node had"));
        }
        self.holds.insert(worker, Hold { czxid, highest_before_write: None });
        Ok(())
    }

    fn hold(&mut self, worker: &str) -> Result<&mut Hold, &'static str> {
        self.holds.get_mut(worker).ok_or("the worker holds no lock")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_events(events: &str) -> Result<usize, String> {
        check(&events.replace("; ", "\n"))
    }

    #[test]
    fn accepts_overlaps_with_expired_sessions() {
        for events in [
            // One holder after the other.
            "acquired 0 a 5; proving 0 a 0; live 0 a 0; releasing 0 a; acquired 1 b 6",
            // The first holder's write fails.
            "acquired 0 a 5; acquired 1 b 6; proving 0 a 0; releasing 0 a; proving 1 b 0; live 1 b 0",
            // The response to the first holder's write is late.
            "acquired 0 a 5; proving 0 a 0; acquired 1 b 6; live 0 a 0; releasing 0 a",
            // The first holder's session expires before it prints a line.
            "acquired 1 b 6; acquired 0 a 5; proving 0 a 0; proving 1 b 0; live 1 b 0; releasing 0 a",
        ] {
            assert_eq!(check_events(events), Ok(2), "{events}");
        }
    }

    #[test]
    fn reports_each_violation() {
        for (events, expected) in [
            (
                "acquired 0 a 5; acquired 1 b 6; proving 0 a 0; live 0 a 0",
                "line 4 (live 0 a 0): the holder with czxid 5",
            ),
            (
                "acquired 1 b 6; releasing 1 b; acquired 0 a 5; proving 0 a 0; live 0 a 0",
                "still live",
            ),
            ("acquired 0 a 5; releasing 0 a; acquired 1 b 5", "the same czxid"),
            ("acquired 0 a 5; acquired 1 b 7; releasing 0 a; acquired 0 c 6", "below 7"),
            ("acquired 0 a 5; live 0 a 0", "no write"),
            ("acquired 0 a 5; releasing 0 a; proving 0 a 0", "holds no lock"),
            ("acquired 0 a five", "not a number"),
            ("Exception in thread", "not an event"),
        ] {
            let violation = check_events(events).expect_err(events);
            assert!(violation.contains(expected), "{violation}");
        }
    }
}
