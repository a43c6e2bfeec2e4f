//! The temporary subscription that feeds a rebuild's standby instance.
//!
//! It is a copy of the read model's subscription, named after the new directory as in `orders@2`,
//! so it has its own checkpoint and dead letters. Its events go directly to the instance, which the
//! gateway does not route to yet. Names in manifests cannot contain `@`.

use std::net::SocketAddr;

use synod_spec::{Listener, StartAt, Subscription};

/// Returns the name of the subscription that rebuilds into `directory`.
pub(crate) fn rebuild_name(subscription: &str, directory: u32) -> String {
    format!("{subscription}@{directory}")
}

/// Strips the directory suffix. Services see only this name.
pub(crate) fn base_name(name: &str) -> &str {
    name.split('@').next().unwrap_or(name)
}

pub(crate) fn is_rebuild(name: &str) -> bool {
    name.contains('@')
}

/// Derives the subscription that rebuilds into `directory`. `address` is that of the standby
/// instance, if it is running, with its node if that is another one.
pub(crate) fn rebuild_spec(
    base: &Subscription,
    directory: u32,
    address: Option<(SocketAddr, Option<&str>)>,
) -> Subscription {
    let to = base.to.as_ref().map(|to| Listener {
        service: rebuild_name(&to.service, directory),
        port: match address {
            Some((address, Some(node))) => format!("{address}@{node}"),
            Some((address, None)) => address.to_string(),
            None => String::new(),
        },
        path: to.path.clone(),
    });
    Subscription {
        name: rebuild_name(&base.name, directory),
        from: StartAt::Start,
        to,
        ..base.clone()
    }
}

/// Returns `None` for an ordinary target, and `Some(None)` for a rebuild whose instance has no
/// address yet.
pub(crate) fn standby_address(to: &Listener) -> Option<Option<SocketAddr>> {
    is_rebuild(&to.service).then(|| base_name(&to.port).parse().ok())
}

/// Returns the node of a rebuild's instance, unless it is this node.
pub(crate) fn standby_node(to: &Listener) -> Option<&str> {
    to.port.split_once('@').map(|(_, node)| node)
}
