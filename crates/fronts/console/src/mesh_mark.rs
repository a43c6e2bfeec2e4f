//! Labels an edge of the map with the mesh's counts.

use synod_api::MeshCalls;

use crate::display::Count;

/// The mesh's counts for one caller and target, since the daemons started.
#[derive(Clone, Debug, Default)]
pub(crate) struct MeshMark {
    /// The calls that went through.
    pub(crate) passed: MeshCalls,
    pub(crate) denied: u64,
    pub(crate) would_deny: u64,
    /// The rule that did not allow a call.
    pub(crate) reason: String,
}

impl MeshMark {
    /// Returns the CSS classes and the text of an edge with calls that no rule allows.
    pub(crate) fn denial(&self) -> Option<(&'static str, String)> {
        match (self.denied, self.would_deny) {
            (0, 0) => None,
            (0, count) => Some(("busy would-deny", format!("{} would deny", Count(count)))),
            (count, _) => Some(("bad denied", format!("{} denied", Count(count)))),
        }
    }

    /// Returns the number of calls that went through, or nothing if none did.
    pub(crate) fn calls(&self) -> String {
        match self.passed.count {
            0 => String::new(),
            1 => "1 call".to_owned(),
            count => format!("{} calls", Count(count)),
        }
    }

    pub(crate) fn transport(&self) -> &'static str {
        self.passed.transport().unwrap_or_default()
    }
}
