//! The timing and the messages of the wait for a lost daemon.

use std::time::Duration;

use humantime::format_duration;

pub(super) struct OutagePolicy {
    pub(super) timeout: Duration,
    /// The pause between two attempts to connect.
    pub(super) interval: Duration,
    pub(super) lost: String,
    pub(super) restored: String,
    pub(super) expired: String,
}

impl OutagePolicy {
    pub(super) fn daemon(app: &str) -> Self {
        let timeout = Duration::from_secs(30);
        let wait = format_duration(timeout);
        Self {
            timeout,
            interval: Duration::from_millis(100),
            lost: format!(
                "the daemon has exited, and {app} keeps running; waiting {wait} for a new daemon, \
                 which `synod up` starts"
            ),
            restored: format!("a new daemon has adopted {app}"),
            expired: format!("no daemon started within {wait}"),
        }
    }

    /// Allows for a restart of the API server, or of a server's Pod.
    pub(super) fn kubernetes(app: &str) -> Self {
        let timeout = Duration::from_secs(120);
        let wait = format_duration(timeout);
        Self {
            timeout,
            interval: Duration::from_secs(1),
            lost: format!("the connection closed, and {app} keeps running; retrying for {wait}"),
            restored: "connected again".to_owned(),
            expired: format!("no server was reachable for {wait}"),
        }
    }
}
