//! Checks whether peers and clients can reach this member at its advertised URLs.

use synod_datadir::access::is_loopback_url;
use synod_member::{Member, is_same_address};

use crate::config::MemberConfig;

/// Warns if the member advertises a non-loopback peer URL, but only loopback client URLs.
pub(crate) fn warn_if_clients_loopback_only(config: &MemberConfig) {
    let clients = &config.advertise_client;
    let is_loopback_only = !clients.is_empty() && clients.iter().all(|url| is_loopback_url(url));
    if is_loopback_only && !config.advertise_peer.iter().all(|url| is_loopback_url(url)) {
        tracing::warn!(
            "clients on other machines cannot reach this member: it advertises {} to them. To serve \
             them, listen for clients on an address of this machine, with certificates \
             (--listen-client, --client-cert, --client-key and --client-ca)",
            clients.join(" ")
        );
    }
}

/// Returns a hint for the operator if the member's peer URLs differ from its last known ones.
pub(crate) fn address_change_hint(config: &MemberConfig, member: &Member) -> Option<String> {
    let (name, urls, known_urls) = (&config.name, &config.advertise_peer, member.last_known_urls());
    let is_advertised = |known: &String| urls.iter().any(|url| is_same_address(url, known));
    (!known_urls.is_empty() && !known_urls.iter().any(is_advertised)).then(|| {
        let (old, new) = (known_urls.join(" "), urls.join(" "));
        if let Some(other) = member.peer_name_at(urls) {
            return format!(
                "this directory belongs to the member at {old}, but it was started at {new}, the \
                 address of member {other}. If the directories were swapped, stop both members and \
                 exchange them back. If the addresses were, see `synod member readdress --help`"
            );
        }
        format!(
            "the other members look for this one at {old}, but it is at {new}. Run `synod member \
             update {name} {new}` on one of them. If they have moved too, stop all members and \
             run `synod member readdress NAME=URL...` on each"
        )
    })
}

/// Returns the URLs with the `https` scheme.
pub(crate) fn with_tls(urls: &[String]) -> Vec<String> {
    urls.iter().map(|url| url.replacen("http://", "https://", 1)).collect()
}
