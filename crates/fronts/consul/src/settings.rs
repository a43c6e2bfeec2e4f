//! Validates the flags that `synod server` and the daemon share.

use std::net::SocketAddr;
use std::path::Path;

pub const DEFAULT_DATACENTER: &str = "dc1";

/// Checks that a listener beyond loopback has TLS, and denies requests without a token by default.
///
/// # Errors
/// Returns the risk. The caller adds the flags that remove it.
pub fn check_exposure(
    address: SocketAddr,
    is_tls: bool,
    denies_by_default: bool,
) -> Result<(), String> {
    let risk = match (is_tls, denies_by_default) {
        _ if address.ip().is_loopback() => return Ok(()),
        (true, true) => return Ok(()),
        (false, true) => "receive tokens unencrypted",
        (_, false) => "let clients without a token read and change its keys and services",
    };
    Err(format!("Consul's API at {address} would {risk}"))
}

/// Parses a datacenter's name, which must be usable as a DNS label.
///
/// # Errors
/// Returns the rule for names.
pub fn parse_datacenter(name: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if (1..=63).contains(&name.len()) && name.bytes().all(is_allowed) {
        Ok(name.to_ascii_lowercase())
    } else {
        Err("use 1 to 63 letters, digits, hyphens or underscores, such as dc1".into())
    }
}

/// Reads the file of `--consul-management-token-file`.
///
/// # Errors
/// Fails if the file is unreadable or holds no valid token. The message never has its contents.
pub fn read_management_token(path: &Path) -> Result<String, String> {
    let name = path.display();
    let text = std::fs::read_to_string(path)
        .map_err(|error| format!("cannot read the management token in {name}: {error}"))?;
    let token = text.trim();
    if (16..=256).contains(&token.len()) && token.bytes().all(|byte| byte.is_ascii_graphic()) {
        Ok(token.to_owned())
    } else {
        Err(format!(
            "{name} must hold one token of 16 to 256 ASCII characters, such as the output of `uuidgen`"
        ))
    }
}
