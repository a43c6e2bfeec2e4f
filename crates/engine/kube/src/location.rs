//! The address of an installation, as access tokens and contexts hold it.

use std::fmt;

use crate::{KubeClient, KubeError, KubeFuture, kubeconfig};

const SCHEME: &str = "kubernetes:";

/// Displays as `kubernetes:NAMESPACE` or `kubernetes:NAMESPACE/CONTEXT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KubeLocation {
    pub namespace: String,
    /// A context of the kubeconfig. `None` selects the current one.
    pub context: Option<String>,
}

impl KubeLocation {
    /// Parses the server list of an access token. Returns `None` for `host:port` addresses.
    #[must_use]
    pub fn from_servers(servers: &[String]) -> Option<Self> {
        // A machine may be named `kubernetes`.
        if servers.first()?.strip_prefix(SCHEME)?.parse::<u16>().is_ok() {
            return None;
        }
        // Tokens split their list at commas, which a context's name may contain.
        let text = servers.join(",").split_off(SCHEME.len());
        let (namespace, context) = text.split_once('/').unwrap_or((&text, ""));
        let context = (!context.is_empty()).then(|| context.to_owned());
        Some(Self { namespace: namespace.to_owned(), context })
    }

    /// Fills in the current context, so that `kubectl config use-context` has no later effect.
    pub fn pinned(mut self) -> Result<Self, KubeError> {
        if self.context.is_none() {
            self.context = kubeconfig::read()?.current_context;
        }
        Ok(self)
    }

    #[must_use]
    pub fn connect(&self) -> KubeFuture<'static, KubeClient> {
        KubeClient::from_kubeconfig(self.context.clone(), Some(self.namespace.clone()))
    }
}

impl fmt::Display for KubeLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}", self.namespace)?;
        match &self.context {
            Some(context) => write!(f, "/{context}"),
            // The slash tells a numeric namespace from a port.
            None if self.namespace.parse::<u16>().is_ok() => f.write_str("/"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Option<KubeLocation> {
        KubeLocation::from_servers(&Vec::from_iter(text.split(',').map(str::to_owned)))
    }

    #[test]
    fn survives_a_token() {
        for (namespace, context) in [("a", None), ("80", None), ("a", Some("arn:x:cluster/b,c"))] {
            let location =
                KubeLocation { namespace: namespace.into(), context: context.map(Into::into) };
            assert_eq!(parse(&location.to_string()), Some(location));
        }
    }

    #[test]
    fn machine_addresses_are_no_location() {
        for text in ["", "a:7979", "kubernetes:7979", "kubernetes:7979,b:7979"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
