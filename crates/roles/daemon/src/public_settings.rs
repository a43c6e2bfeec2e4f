//! The settings for facing the internet: the public listeners and the ACME account. An unset one
//! keeps the previous daemon's value, and an empty one returns to the default.

use std::net::TcpListener;
use std::{fs, io};

use anyhow::{Context, Result};
use synod_certificates::AcmeSettings;
use synod_datadir::DataDir;
use synod_operation::{Failure, FailureKind};
use synod_proxy::{InheritedListeners, ListenerScheme, PublicListener, PublicListeners};
use synod_sys::file::{self, Durability};

use crate::options::DaemonOptions;

pub(crate) struct PublicSettings {
    pub(crate) listeners: PublicListeners,
    pub(crate) acme: AcmeSettings,
}

impl PublicSettings {
    pub(crate) fn load(data_dir: &DataDir, options: &DaemonOptions) -> Result<Self> {
        let usage = |message| Failure::new(FailureKind::Usage, message);
        let [listen, directory, email, ca] =
            by_file(options).map(|(name, value)| configured_or_saved(data_dir, name, value));
        let listeners: PublicListeners =
            listen?.parse().map_err(|error| usage(format!("SYNOD_GATEWAY_LISTEN: {error}")))?;
        let trusted = options.trusted_proxies.as_deref();
        if let Some(listener) = listeners.0.iter().find(|listener| listener.has_proxy_protocol)
            && configured_or_saved(data_dir, "gateway.trusted", trusted)?.trim().is_empty()
        {
            let remedy = "name the load balancer's addresses in SYNOD_TRUSTED_PROXIES";
            return Err(usage(format!("{listener} accepts only trusted proxies; {remedy}")).into());
        }
        let mut acme =
            AcmeSettings::new(Some(&directory?), Some(&email?), Some(&ca?)).map_err(usage)?;
        acme.has_http_listener =
            options.kubernetes.is_some() || listeners.port(ListenerScheme::Http).is_some();
        Ok(Self { listeners, acme })
    }

    /// Fails unless each listener can be bound or is among the `current` ones.
    pub(crate) fn probe(&self, current: &[PublicListener]) -> Result<(), Failure> {
        let is_new = |new: &&PublicListener| current.iter().all(|old| old.address != new.address);
        self.listeners.0.iter().filter(is_new).try_for_each(|new| bind(new, current).map(drop))
    }
}

/// Saves the configured values for the next daemon.
pub(crate) fn save(data_dir: &DataDir, options: &DaemonOptions) -> Result<()> {
    for (name, value) in by_file(options) {
        let Some(value) = value else { continue };
        if configured_or_saved(data_dir, name, None).ok().as_deref() != Some(value) {
            let path = data_dir.path().join(name);
            file::replace(&path, value.as_bytes(), Durability::Durable)
                .with_context(|| format!("cannot write {}", path.display()))?;
        }
    }
    Ok(())
}

fn by_file(options: &DaemonOptions) -> [(&'static str, Option<&str>); 4] {
    [
        ("gateway.listen", options.gateway_listen.as_deref()),
        ("acme.directory", options.acme_directory.as_deref()),
        ("acme.email", options.acme_email.as_deref()),
        ("acme.ca", options.acme_ca.as_deref()),
    ]
}

fn configured_or_saved(data_dir: &DataDir, name: &str, configured: Option<&str>) -> Result<String> {
    let path = data_dir.path().join(name);
    match configured.map_or_else(|| fs::read_to_string(&path), |value| Ok(value.to_owned())) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        value => value.with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Adds the `wanted` listeners to `sockets`, reusing those of the running gateway. Returns their
/// URLs with the bound ports.
pub(crate) fn listen(
    wanted: &PublicListeners,
    sockets: &mut InheritedListeners,
) -> Result<Vec<String>> {
    let mut unused: Vec<_> = sockets.keys().filter_map(|url| PublicListener::parse(url)).collect();
    unused.retain(|old| wanted.0.iter().all(|new| new.address != old.address));
    let mut urls = Vec::new();
    for mut listener in wanted.0.iter().copied() {
        // Port 0 accepts any port, so keep the current one.
        let is_same_but_for_port = |mut old: PublicListener| {
            old.address.set_port(0);
            old == listener
        };
        if let Some(index) = unused.iter().copied().position(is_same_but_for_port) {
            listener = unused.remove(index);
        }
        let socket = listener.take_socket(sockets).map_or_else(|| bind(&listener, &unused), Ok)?;
        listener.address = socket.local_addr()?;
        sockets.insert(listener.to_string(), socket);
        urls.push(listener.to_string());
    }
    Ok(urls)
}

fn bind(listener: &PublicListener, current: &[PublicListener]) -> Result<TcpListener, Failure> {
    listener.bind().map_err(|error| {
        let (kind, advice) = match error.kind() {
            io::ErrorKind::AddrInUse if current.iter().any(|old| old.overlaps(listener)) => (
                FailureKind::Conflict,
                "it has that port on another address; restart the daemon without the port first",
            ),
            io::ErrorKind::AddrInUse => (FailureKind::Conflict, "the port is in use; free it"),
            io::ErrorKind::PermissionDenied => (
                FailureKind::Denied,
                "the port is privileged; give the system unit synod@USER CAP_NET_BIND_SERVICE",
            ),
            _ => (FailureKind::Failed, &*format!("{error}; give this machine that address")),
        };
        let message = format!(
            "the gateway cannot listen on {listener}: {advice}, or change SYNOD_GATEWAY_LISTEN \
             (empty for no public listeners)"
        );
        Failure::new(kind, message)
    })
}
