//! Sets up logging.

use tracing_subscriber::EnvFilter;

/// Log targets of earlier releases, with the crates that now hold their code.
const MOVED_TARGETS: [(&str, &str); 7] = [
    ("synod::daemon", "synod_daemon"),
    ("synod::server", "synod_server"),
    ("synod_agent", "synod_shim"),
    ("synod_etcd", "synod_coordination"),
    ("synod_http", "synod_rest"),
    ("synod_layer", "synod_controller"),
    ("synod_quorum", "synod_pbft_client"),
];

/// Logs to stderr, filtered by `SYNOD_LOG`, or else by `level`, or else at `info`. Only the first call
/// has an effect.
pub fn log_to_stderr(level: Option<&str>) {
    let filter = std::env::var("SYNOD_LOG")
        .ok()
        .and_then(|filter| EnvFilter::try_new(with_moved_targets(&filter)).ok())
        .unwrap_or_else(|| EnvFilter::new(level.unwrap_or("info")));
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(false)
        // Ignore failed writes: the subscriber would report them to stderr too, and panic in the
        // task that logs.
        .log_internal_errors(false)
        .finish();
    // Fails only if a subscriber is already set.
    let _ = tracing::subscriber::set_global_default(subscriber);
}

/// Repeats each directive for an earlier target with the current one. The copies come first, so that a
/// directive for the current target overrides them.
fn with_moved_targets(filter: &str) -> String {
    let mut copies = String::new();
    for directive in filter.split(',') {
        for (old, new) in MOVED_TARGETS {
            if let Some(rest) = directive.strip_prefix(old) {
                copies += &format!("{new}{rest},");
            }
        }
    }
    copies + filter
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_old_log_targets() {
        assert_eq!(with_moved_targets("info,synod_net=debug"), "info,synod_net=debug");
        assert_eq!(
            with_moved_targets("warn,synod::server::run=info,synod_layer"),
            "synod_server::run=info,synod_controller,warn,synod::server::run=info,synod_layer"
        );
    }
}
