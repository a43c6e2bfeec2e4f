//! Decides whether requests may wait for a service without ready instances.
//!
//! A service that owns a port or data runs one instance at a time, so it has no endpoint while that
//! instance is replaced. Requests should wait out this gap, but fail fast if the service is stopped
//! or its new instance keeps failing. The [`UnreadyInstance`] of each desired slot, built from the
//! store, distinguishes the two cases.
//!
//! A service that starts for the first time looks like a replacement. The proxy therefore holds
//! requests only if the service recently had an endpoint.

/// The newest instance in a desired slot, while that instance is not ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnreadyInstance {
    /// The instance is being stopped. The service should keep running, so a successor will start.
    pub is_stopping: bool,
    /// The instance or its predecessor exited unexpectedly.
    pub has_failed: bool,
    /// The instance has been ready before.
    pub was_ready: bool,
}

impl UnreadyInstance {
    /// Returns whether the slot is about to have a ready instance. Exactly one row matches:
    ///
    /// | stopping | failed | was ready | result |
    /// |---|---|---|---|
    /// | yes | any | any | yes: a successor follows |
    /// | no | no | no | yes: it is starting |
    /// | no | no | yes | no: it is unhealthy |
    /// | no | yes | any | no: it may fail again |
    #[must_use]
    pub fn is_being_replaced(self) -> bool {
        let Self { is_stopping, has_failed, was_ready } = self;
        is_stopping || !has_failed && !was_ready
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_only_for_replacement() {
        for (is_stopping, has_failed, was_ready, expected) in [
            (false, false, false, true),
            (false, false, true, false),
            (false, true, false, false),
            (false, true, true, false),
            (true, false, false, true),
            (true, false, true, true),
            (true, true, false, true),
            (true, true, true, true),
        ] {
            let instance = UnreadyInstance { is_stopping, has_failed, was_ready };
            assert_eq!(instance.is_being_replaced(), expected, "{instance:?}");
        }
    }
}
