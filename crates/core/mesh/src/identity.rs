//! The identities of callers.

use std::fmt;
use std::sync::Arc;

/// A caller, written `shop/order`, `shop/route.web`, `shop/saga.checkout`,
/// `shop/subscription.mail` or `node.w1`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MeshIdentity(Arc<str>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdentityKind {
    /// Every process of a node that is outside the mesh.
    Node,
    Route,
    Saga,
    Service,
    Subscription,
}

impl IdentityKind {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Route => "route",
            Self::Saga => "saga",
            Self::Service => "service",
            Self::Subscription => "subscription",
        }
    }

    /// Splits a name such as `saga.checkout`. A name without a prefix is a service's.
    #[must_use]
    pub fn split(text: &str) -> Option<(Self, &str)> {
        let Some((prefix, name)) = text.split_once('.') else { return Some((Self::Service, text)) };
        let kinds = [Self::Node, Self::Route, Self::Saga, Self::Subscription];
        Some((kinds.into_iter().find(|kind| kind.name() == prefix)?, name))
    }
}

impl MeshIdentity {
    /// `app` is ignored for a node.
    #[must_use]
    pub fn new(app: &str, kind: IdentityKind, name: &str) -> Self {
        Self(match kind {
            IdentityKind::Node => format!("node.{name}").into(),
            IdentityKind::Service => format!("{app}/{name}").into(),
            _ => format!("{app}/{}.{name}", kind.name()).into(),
        })
    }

    #[must_use]
    pub fn node(name: &str) -> Self {
        Self::new("", IdentityKind::Node, name)
    }

    #[must_use]
    pub fn service(app: &str, name: &str) -> Self {
        Self::new(app, IdentityKind::Service, name)
    }

    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (app, local) = text.split_once('/').unwrap_or(("", text));
        let (kind, name) = IdentityKind::split(local)?;
        let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        let is_valid = !name.is_empty() && app.bytes().chain(name.bytes()).all(is_valid);
        let identity = Self::new(app, kind, name);
        (is_valid && app.is_empty() == (kind == IdentityKind::Node) && *identity.0 == *text)
            .then_some(identity)
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns `None` for a node.
    #[must_use]
    pub fn app(&self) -> Option<&str> {
        Some(self.0.split_once('/')?.0)
    }

    /// Returns the identity without its app.
    #[must_use]
    pub fn local_name(&self) -> &str {
        self.0.split_once('/').map_or(&self.0, |(_, local)| local)
    }

    #[must_use]
    pub fn kind(&self) -> IdentityKind {
        self.kind_and_name().0
    }

    #[must_use]
    pub fn name(&self) -> &str {
        self.kind_and_name().1
    }

    fn kind_and_name(&self) -> (IdentityKind, &str) {
        let local = self.local_name();
        IdentityKind::split(local).unwrap_or((IdentityKind::Service, local))
    }

    /// Returns the name by which a rule of `app` refers to this caller.
    #[must_use]
    pub fn name_in(&self, app: &str) -> &str {
        if self.app() == Some(app) { self.local_name() } else { &self.0 }
    }

    /// Returns whether the caller of a rule of `app` covers this identity.
    #[must_use]
    pub fn matches(&self, app: &str, pattern: &str) -> bool {
        let (app, local) = pattern.split_once('/').unwrap_or((app, pattern));
        let (own_kind, own_name) = self.kind_and_name();
        IdentityKind::split(local).is_some_and(|(kind, name)| {
            kind == own_kind
                && (name == "*" || name == own_name)
                && self.app().is_none_or(|own| own == app)
        })
    }

    /// Returns the path of the SPIFFE ID, such as `/app/shop/saga/checkout`.
    #[must_use]
    pub fn spiffe_path(&self) -> String {
        let app = self.app().map(|app| format!("/app/{app}")).unwrap_or_default();
        format!("{app}/{}/{}", self.kind().name(), self.name())
    }

    /// Parses the output of [`spiffe_path`](Self::spiffe_path), except for a node's.
    #[must_use]
    pub fn from_spiffe_path(path: &str) -> Option<Self> {
        let identity = match *path.split('/').collect::<Vec<_>>() {
            ["", "app", app, "service", name] => Self::parse(&format!("{app}/{name}")),
            ["", "app", app, kind, name] => Self::parse(&format!("{app}/{kind}.{name}")),
            _ => None,
        };
        identity.filter(|identity| identity.spiffe_path() == path)
    }
}

impl fmt::Display for MeshIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_spiffe_forms_round_trip() {
        for (text, path) in [
            ("shop/order", "/app/shop/service/order"),
            ("shop/node", "/app/shop/service/node"),
            ("shop/saga.checkout", "/app/shop/saga/checkout"),
        ] {
            let identity = MeshIdentity::parse(text).unwrap();
            assert_eq!((identity.as_str(), &*identity.spiffe_path()), (text, path));
            assert_eq!(MeshIdentity::from_spiffe_path(path), Some(identity));
        }
        for text in ["", "order", "/order", "/node.a", "shop/", "shop/node.a", "a/b/c", "a/x.b"] {
            assert_eq!(MeshIdentity::parse(text), None, "{text}");
        }
        for path in ["/node/a", "/app/shop/service/saga.checkout", "/app/shop/node/a"] {
            assert_eq!(MeshIdentity::from_spiffe_path(path), None, "{path}");
        }
    }

    #[test]
    fn patterns_stay_within_their_app_and_kind() {
        for (identity, pattern, expected) in [
            ("shop/order", "order", true),
            ("shop/order", "shop/order", true),
            ("shop/order", "*", true),
            ("blog/order", "order", false),
            ("blog/order", "*", false),
            ("blog/order", "blog/*", true),
            ("shop/saga.order", "order", false),
            ("shop/saga.order", "*", false),
            ("shop/saga.order", "saga.*", true),
            ("node.a", "*", false),
            ("node.a", "node.*", true),
            ("node.a", "node.b", false),
        ] {
            let actual = MeshIdentity::parse(identity).unwrap().matches("shop", pattern);
            assert_eq!(actual, expected, "{identity} against {pattern}");
        }
    }
}
