//! The rules of one policy.

use serde::{Deserialize, Serialize};

use crate::syntax::{RulesError, visit_attributes};

/// A kind of object that rules protect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resource {
    Key,
    Node,
    Service,
    /// Named by the session's node.
    Session,
    /// Named by the agent's node.
    Agent,
    /// Has the empty name.
    Acl,
    /// Has the empty name.
    Operator,
}

impl Resource {
    const ALL: [Self; 7] = [
        Self::Key,
        Self::Node,
        Self::Service,
        Self::Session,
        Self::Agent,
        Self::Acl,
        Self::Operator,
    ];

    pub(crate) fn keyword(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Node => "node",
            Self::Service => "service",
            Self::Session => "session",
            Self::Agent => "agent",
            Self::Acl => "acl",
            Self::Operator => "operator",
        }
    }
}

/// Of two rules for the same names, the one with the greater level applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Level {
    Read,
    Write,
    Deny,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rule {
    pub(crate) resource: Resource,
    pub(crate) name: String,
    pub(crate) exact: bool,
    pub(crate) level: Level,
}

/// The parsed rules of a policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules(pub(crate) Vec<Rule>);

impl Rules {
    /// Parses HCL or JSON. Rules for features that Synod lacks are validated and have no effect.
    pub fn parse(text: &str) -> Result<Self, RulesError> {
        let mut rules = Vec::new();
        visit_attributes(text, |path, value| {
            parse_rule(path, value).map(|rule| rules.extend(rule))
        })?;
        Ok(Self(rules))
    }

    /// The rules of a service identity: register the service, and discover all others.
    pub fn service_identity(service: &str) -> Self {
        Self(vec![
            Rule::write(Resource::Service, service.to_owned()),
            Rule::write(Resource::Service, format!("{service}-sidecar-proxy")),
            Rule::read_all(Resource::Service),
            Rule::read_all(Resource::Node),
        ])
    }

    /// The rules of a node identity: register the node, and read all services.
    pub fn node_identity(node: &str) -> Self {
        Self(vec![Rule::write(Resource::Node, node.to_owned()), Rule::read_all(Resource::Service)])
    }
}

impl Rule {
    fn write(resource: Resource, name: String) -> Self {
        Self { resource, name, exact: true, level: Level::Write }
    }

    fn read_all(resource: Resource) -> Self {
        Self { resource, name: String::new(), exact: false, level: Level::Read }
    }
}

fn parse_rule(path: &[String], value: &str) -> Result<Option<Rule>, String> {
    let Some((keyword, rest)) = path.split_first() else { return Ok(None) };
    let (kind, exact) =
        keyword.strip_suffix("_prefix").map_or((keyword.as_str(), true), |kind| (kind, false));
    let named = match kind {
        "key" | "node" | "service" | "session" | "agent" | "event" | "query" | "identity" => true,
        "acl" | "operator" | "keyring" | "mesh" | "peering" if exact => false,
        _ => {
            return Err(format!(
                "unknown resource {keyword:?}; use key, node, service, session or agent (each also with _prefix), acl or operator"
            ));
        }
    };
    let (name, applies) = match rest {
        [] if value.is_empty() => return Ok(None),
        [] if !named => ("", true),
        [name, field] if named && field == "policy" => (name.as_str(), true),
        [_, field] if matches!(kind, "service" | "identity") && field == "intentions" => {
            ("", false)
        }
        _ if named => return Err(format!(r#"expected {keyword} "NAME" {{ policy = "LEVEL" }}"#)),
        _ => return Err(format!(r#"expected {keyword} = "LEVEL""#)),
    };
    let level = match value.to_ascii_lowercase().as_str() {
        "read" => Level::Read,
        "list" if kind == "key" => Level::Read,
        "write" => Level::Write,
        "deny" => Level::Deny,
        _ => return Err(format!("invalid {keyword} policy {value:?}; use read, write or deny")),
    };
    if name.len() > 4096 {
        return Err(format!("the name of a {keyword} rule exceeds 4 KiB"));
    }
    let resource = Resource::ALL.into_iter().find(|resource| applies && resource.keyword() == kind);
    Ok(resource.map(|resource| Rule { resource, name: name.to_owned(), exact, level }))
}
