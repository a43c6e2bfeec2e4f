//! Decides which instances keep serving despite a failed probe.
//!
//! An instance that reports itself unhealthy or refuses connections gets no requests, as in
//! Kubernetes and Consul. An instance that merely times out is usually alive but busy. Removing it
//! shifts its load to the others, which then time out too, until none is left and every request
//! fails. So, as with Envoy's panic threshold, at least half of a service's instances keep serving
//! however slow they are. A sole instance always does.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeFailure {
    /// The instance responded that it is unhealthy.
    Unhealthy,
    /// The instance refused the connection.
    Refused,
    /// The probe timed out or could not be run.
    NoResponse,
}

/// Returns whether a previously ready instance keeps serving despite a failed probe. `total` counts
/// the service's instances that have been ready, and `others` those still serving besides this one.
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
