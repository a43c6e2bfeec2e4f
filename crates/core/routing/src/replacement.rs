//! Whether requests may wait for a service that nobody serves.
//!
//! A service that owns a port or data has one instance at a time, so between the end of one and the
//! readiness of the next there is nobody to send a request to. Who asks then had better wait. But
//! who asks a service that is stopped, or whose new instance keeps failing, must hear so at once. What
//! stands in the store tells the two apart: of each place among the service's instances that is still
//! wanted, the newest holder is an [`UnreadyInstance`] while it takes no requests.
//!
//! A service that only begins looks the same. So the proxy lets nobody wait unless the service was
//! served shortly before.

/// The newest instance in one place of a service that is to run, while it takes no requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnreadyInstance {
    /// It was asked to end. Since the service is to run, another one follows.
    pub is_stopping: bool,
    /// It, or the one before it, ended without being asked.
    pub has_failed: bool,
    /// It has taken requests itself.
    pub was_ready: bool,
}

impl UnreadyInstance {
    /// Whether its place is about to be served. Exactly one row matches:
    ///
    /// | asked to end | failed | has served | |
    /// |---|---|---|---|
    /// | yes | any | any | yes: its successor comes |
    /// | no | no | no | yes: it is about to start, or starts |
    /// | no | no | yes | no: it is ill |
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
