//! The subscription that feeds the second instance of a rebuild.
//!
//! It is the read model's own one under a name with the number of the directory, `orders@2`, so it has a checkpoint and
//! dead letters of its own. Its events go straight to the instance, which the gateway does not know yet. Names of
//! manifests have no `@`.

use std::net::SocketAddr;

use synod_spec::{Listener, StartAt, Subscription};

/// The name of a subscription that fills a directory.
pub(crate) fn rebuild_name(subscription: &str, directory: u32) -> String {
    format!("{subscription}@{directory}")
}

/// What a service is told: for it both are the same subscription.
pub(crate) fn base_name(name: &str) -> &str {
    name.split('@').next().unwrap_or(name)
}

/// Whether it is one that fills a directory.
pub(crate) fn is_rebuild(name: &str) -> bool {
    name.contains('@')
}

/// The subscription that fills a directory, by the instance at `address` when there is one.
pub(crate) fn rebuild_spec(
    base: &Subscription,
    directory: u32,
    address: Option<SocketAddr>,
) -> Subscription {
    let to = base.to.as_ref().map(|to| Listener {
        service: rebuild_name(&to.service, directory),
        port: address.map(|address| address.to_string()).unwrap_or_default(),
        path: to.path.clone(),
    });
    Subscription {
        name: rebuild_name(&base.name, directory),
        from: StartAt::Start,
        to,
        ..base.clone()
    }
}

/// The address of that instance, if there is one now; `None` for a listener that the gateway knows.
pub(crate) fn standby_address(to: &Listener) -> Option<Option<SocketAddr>> {
    is_rebuild(&to.service).then(|| to.port.parse().ok())
}
