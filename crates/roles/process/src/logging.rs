//! Sets up logging.

/// Logs what SYNOD_LOG says, else from `level` on, else from `info` on. Only the first call counts.
pub fn log_to_stderr(level: Option<&str>) {
    use tracing_subscriber::EnvFilter;
    let usual = || EnvFilter::new(level.unwrap_or("info"));
    let filter = EnvFilter::try_from_env("SYNOD_LOG").unwrap_or_else(|_| usual());
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(false)
        // They would go where the line could not go, and end the task that logs.
        .log_internal_errors(false)
        .finish();
    // Fails only where one is set already, which then serves as well.
    let _ = tracing::subscriber::set_global_default(subscriber);
}
