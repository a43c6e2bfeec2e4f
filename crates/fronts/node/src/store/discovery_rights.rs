//! Decides what a worker may read and write in the keyspace `consul`.
//!
//! A worker reads the catalog for DNS, and runs its own checks. Keys, sessions, tokens and new
//! registrations go through a server's Consul API, where ACLs apply.

use synod_catalog::keys;
use synod_checks::worker_may_write;
use synod_store::KeyRange;

const AGENTS: &str = "agents/";

/// Other nodes' check definitions are excluded, because their headers may contain credentials.
pub(super) fn allows_read(node: &str, range: &KeyRange) -> bool {
    [keys::PREFIX, AGENTS, &keys::check_definition(node, "")].into_iter().any(|prefix| match range {
        KeyRange::From(_) => false,
        KeyRange::Key(key) => key.starts_with(prefix.as_bytes()),
        KeyRange::Span(start, end) => {
            matches!(KeyRange::prefix(prefix), KeyRange::Span(min, max) if min <= *start && *end <= max)
        }
    })
}

/// Only the agent's own record has a lease.
pub(super) fn allows_put(node: &str, key: &[u8], has_lease: bool) -> bool {
    let registrations = [keys::service(node, ""), keys::check_definition(node, "")];
    worker_may_write(node, key)
        && has_lease == key.starts_with(AGENTS.as_bytes())
        && !registrations.iter().any(|prefix| key.starts_with(prefix.as_bytes()))
}

/// Keys that all nodes write are excluded, because deleting them would lower indexes.
pub(super) fn allows_delete(node: &str, key: &[u8]) -> bool {
    worker_may_write(node, key) && !worker_may_write("", key)
}
