//! Decides what a token may do.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::rules::{Level, Resource, Rule, Rules};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
}

/// Clients recognize this error by its first two words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Permission denied: the token lacks permission {0}")]
pub struct PermissionDenied(String);

/// The permissions of one token. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Authorizer {
    /// `None` allows everything.
    policies: Option<Arc<[Arc<Rules>]>>,
    default_allow: bool,
}

impl Authorizer {
    /// Combines policies. `default_allow` decides where no rule applies, but never grants `acl`.
    pub fn new(policies: impl IntoIterator<Item = Arc<Rules>>, default_allow: bool) -> Self {
        Self { policies: Some(policies.into_iter().collect()), default_allow }
    }

    pub fn allow_all() -> Self {
        Self { policies: None, default_allow: true }
    }

    pub fn deny_all() -> Self {
        Self::new([], false)
    }

    /// An exact rule takes precedence over prefixes, and a longer prefix over a shorter one.
    pub fn allows(&self, resource: Resource, access: Access, name: &str) -> bool {
        self.decide(resource, access, |rule| {
            let compared = if rule.exact { Some(name) } else { name.get(..rule.name.len()) };
            compared.is_some_and(|name| match resource {
                Resource::Key => name == rule.name,
                // The catalog and DNS ignore case, so `DB` must not escape a rule for `db`.
                _ => name.eq_ignore_ascii_case(&rule.name),
            })
        })
    }

    pub fn require(
        &self,
        resource: Resource,
        access: Access,
        name: &str,
    ) -> Result<(), PermissionDenied> {
        if self.allows(resource, access, name) {
            return Ok(());
        }
        let access = if access == Access::Read { "read" } else { "write" };
        let permission = format!("'{}:{access}'", resource.keyword());
        Err(PermissionDenied(if name.is_empty() {
            permission
        } else {
            format!("{permission} on {name:?}")
        }))
    }

    /// Requires write access to every possible key that starts with `prefix`.
    pub fn require_write_prefix(&self, prefix: &str) -> Result<(), PermissionDenied> {
        let below = |prefix: &str| {
            self.decide(Resource::Key, Access::Write, |rule| {
                !rule.exact && prefix.starts_with(&rule.name)
            })
        };
        let overridden = |rule: &Rule| {
            if rule.exact {
                self.allows(Resource::Key, Access::Write, &rule.name)
            } else {
                below(&rule.name)
            }
        };
        let mut restrictions = self
            .rules(Resource::Key)
            .filter(|rule| rule.level != Level::Write && rule.name.starts_with(prefix));
        if below(prefix) && restrictions.all(overridden) {
            return Ok(());
        }
        Err(PermissionDenied(format!("'key:write' on all keys under {prefix:?}")))
    }

    fn decide(&self, resource: Resource, access: Access, applies: impl Fn(&Rule) -> bool) -> bool {
        if self.policies.is_none() {
            return true;
        }
        let rules = self.rules(resource).filter(|rule| applies(rule));
        match rules
            .max_by_key(|rule| (rule.exact, rule.name.len(), rule.level))
            .map(|rule| rule.level)
        {
            Some(Level::Write) => true,
            Some(Level::Read) => access == Access::Read,
            Some(Level::Deny) => false,
            None => self.default_allow && resource != Resource::Acl,
        }
    }

    fn rules(&self, resource: Resource) -> impl Iterator<Item = &Rule> {
        let policies = self.policies.as_deref().unwrap_or_default();
        policies.iter().flat_map(|rules| &rules.0).filter(move |rule| rule.resource == resource)
    }
}

/// Servers send the anonymous token's permissions to workers, so this form must stay readable.
impl Serialize for Authorizer {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let policies: Option<Vec<&Rules>> =
            self.policies.as_ref().map(|all| all.iter().map(Arc::as_ref).collect());
        (policies, self.default_allow).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Authorizer {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (policies, default_allow) = <(Option<Vec<Rules>>, bool)>::deserialize(deserializer)?;
        Ok(Self {
            policies: policies.map(|all| all.into_iter().map(Arc::new).collect()),
            default_allow,
        })
    }
}
