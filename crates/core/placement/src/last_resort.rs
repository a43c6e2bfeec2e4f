//! Which instances take requests although a probe failed.
//!
//! An instance that says no, or that nobody can connect to, gets no requests: so users of Kubernetes
//! and Consul know it. One that merely does not answer in time is alive, as a rule, and busy. To
//! withdraw it sends its share to the others, which then are slow, too, until nobody is left and every
//! request fails. So, as with the panic threshold of Envoy, at least half of a service's instances take
//! requests however slow they are; of a single one that is all.

/// How an instance failed a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeFailure {
    /// It answered that it is not well.
    Unhealthy,
    /// It takes no connections.
    Refused,
    /// It did not answer in time, or could not be asked.
    NoResponse,
}

/// Whether an instance that failed a probe and was ready before takes requests all the same. `others`
/// of the service's `all` instances that were ready take requests beside it.
#[must_use]
pub fn is_last_resort(failure: ProbeFailure, others: usize, total: usize) -> bool {
    match failure {
        ProbeFailure::Unhealthy | ProbeFailure::Refused => false,
        ProbeFailure::NoResponse => others * 2 < total,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unhealthy_or_refusing_instance_never_serves() {
        for failure in [ProbeFailure::Unhealthy, ProbeFailure::Refused] {
            assert!(!is_last_resort(failure, 0, 1));
        }
    }

    #[test]
    fn half_of_unresponsive_instances_serve_without_flapping() {
        for total in 1..10_usize {
            let mut serving = vec![true; total];
            let mut round = || {
                for index in 0..total {
                    let others = serving.iter().filter(|serves| **serves).count();
                    let others = others - usize::from(serving[index]);
                    serving[index] = is_last_resort(ProbeFailure::NoResponse, others, total);
                }
                serving.clone()
            };
            let first = round();
            assert_eq!(first.iter().filter(|serves| **serves).count(), total.div_ceil(2));
            assert_eq!(round(), first, "{total}");
        }
    }
}
