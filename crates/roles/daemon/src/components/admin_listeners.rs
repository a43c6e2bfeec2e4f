//! The admin API's listeners on this machine.

use std::fs;

use anyhow::{Context, Result};
use synod_datadir::DataDir;
use synod_http::AdminApi;
use synod_rest::AdminToken;
use synod_serve::{ConnectionLimit, FrontListener, FrontServer};

/// Returns the daemon's fronts with their listeners.
pub(super) fn admin_servers(
    api: &AdminApi,
    data_dir: &DataDir,
    api_tcp: Option<FrontListener>,
) -> Result<Vec<FrontServer>> {
    let limit = || ConnectionLimit::new(synod_http::CONNECTIONS_MAX);
    let mut list = vec![FrontServer::new(
        "api",
        [FrontListener::unix(&data_dir.socket())?],
        &limit(),
        api.unix_front(),
    )];
    if let Some(listener) = api_tcp {
        let address = listener.address().context("a TCP listener has an address")?;
        tracing::info!(%address, token = %data_dir.token().display(), "admin API on TCP");
        let front = api.token_front(load_or_create_token(data_dir)?);
        list.push(FrontServer::new("api-tcp", [listener], &limit(), front));
    }
    Ok(list)
}

/// Loads the TCP listener's token, creating it in an owner-only file on first use.
fn load_or_create_token(data_dir: &DataDir) -> Result<AdminToken> {
    use std::io::Write;
    use std::os::unix::fs::OpenOptionsExt;
    const BYTES: usize = 32;
    let path = data_dir.token();
    let secret = match fs::read_to_string(&path) {
        Ok(text) => text.trim().to_owned(),
        Err(_) => {
            let secret = synod_sys::random::hex(BYTES).context("failed to generate a token")?;
            let mut file = fs::File::options()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&path)
                .with_context(|| format!("cannot write {}", path.display()))?;
            writeln!(file, "{secret}")
                .with_context(|| format!("cannot write {}", path.display()))?;
            secret
        }
    };
    AdminToken::new(secret).with_context(|| {
        format!("the token in {} is too short; delete the file for a new one", path.display())
    })
}
