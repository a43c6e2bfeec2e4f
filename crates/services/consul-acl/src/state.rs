//! The in-memory copy of all tokens and policies.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::time::SystemTime;

use serde::de::DeserializeOwned;
use synod_consul_policy::{Authorizer, Rules};
use synod_controller::{FIRST_FORMAT, RangeUpdate, decode};
use synod_store::{EventKind, KeyValue, Revision};

use crate::record::{
    ANONYMOUS_TOKEN, BOOTSTRAPPED, INDEX, MANAGEMENT_POLICY, POLICIES, Policy, READ_ONLY_POLICY,
    Stored, TOKENS, Token, TokenSettings, digest,
};

/// The tokens and policies at one revision.
#[derive(Clone, Debug, Default)]
pub struct AclState {
    /// The revision of the last change. `None` until the state is loaded.
    pub(crate) revision: Option<Revision>,
    pub(crate) bootstrapped: bool,
    pub(crate) tokens: BTreeMap<String, Stored<Token>>,
    /// Accessors by the digest of their secret.
    pub(crate) accessors: BTreeMap<String, String>,
    policies: BTreeMap<String, (Stored<Policy>, Arc<Rules>)>,
    /// These may contain `deny` rules, so their tokens get no permissions.
    unreadable_policies: BTreeSet<String>,
}

impl AclState {
    pub fn index(&self) -> u64 {
        self.revision.map_or(0, Revision::get).max(1)
    }

    pub fn tokens(&self, now: SystemTime) -> impl Iterator<Item = &Stored<Token>> {
        self.tokens.values().filter(move |token| !token.value.is_expired(now))
    }

    pub fn token(&self, accessor: &str, now: SystemTime) -> Option<&Stored<Token>> {
        self.tokens.get(accessor).filter(|token| !token.value.is_expired(now))
    }

    pub fn policies(&self) -> impl Iterator<Item = &Stored<Policy>> {
        self.policies.values().map(|(policy, _)| policy)
    }

    pub fn policy(&self, id: &str) -> Option<&Stored<Policy>> {
        self.policies.get(id).map(|(policy, _)| policy)
    }

    pub fn policy_by_name(&self, name: &str) -> Option<&Stored<Policy>> {
        self.policies().find(|policy| policy.value.name.eq_ignore_ascii_case(name))
    }

    pub(crate) fn token_by_secret(&self, secret: &str, now: SystemTime) -> Option<&Stored<Token>> {
        let accessor = if secret.is_empty() {
            ANONYMOUS_TOKEN
        } else {
            self.accessors.get(&digest(secret))?
        };
        self.token(accessor, now)
    }

    pub(crate) fn authorizer(&self, token: &TokenSettings, default_allow: bool) -> Authorizer {
        if token.policies.iter().any(|id| self.unreadable_policies.contains(id)) {
            return Authorizer::deny_all();
        }
        let policies =
            token.policies.iter().filter_map(|id| Some(self.policies.get(id)?.1.clone()));
        let services = token.service_identities.iter().map(|name| Rules::service_identity(name));
        let nodes = token.node_identities.iter().map(|name| Rules::node_identity(name));
        Authorizer::new(policies.chain(services.chain(nodes).map(Arc::new)), default_allow)
    }

    pub(crate) fn apply(&mut self, update: &RangeUpdate) {
        if update.is_snapshot() {
            *self = Self::initial();
        }
        for (kind, kv) in update.changes() {
            let key = kv.key.to_text_lossy();
            if let Err(error) = self.apply_change(&key, kind, kv) {
                tracing::warn!(key, %error, "cannot read an ACL record; its tokens are refused");
            }
        }
    }

    fn apply_change(
        &mut self,
        key: &str,
        kind: EventKind,
        kv: &KeyValue,
    ) -> Result<(), Box<dyn Error>> {
        if let Some(id) = key.strip_prefix(TOKENS) {
            if let Some(old) = self.tokens.remove(id) {
                self.accessors.remove(&old.value.secret_sha256);
            }
            if kind == EventKind::Put {
                self.insert_token(stored(id, kv)?);
            }
        } else if let Some(id) = key.strip_prefix(POLICIES) {
            self.policies.remove(id);
            if kind == EventKind::Put {
                self.unreadable_policies.insert(id.to_owned());
                self.insert_policy(stored(id, kv)?)?;
            }
            self.unreadable_policies.remove(id);
        } else if key == BOOTSTRAPPED {
            self.bootstrapped = kind == EventKind::Put;
        } else if key == INDEX {
            self.revision = Some(kv.mod_revision);
        }
        Ok(())
    }

    fn initial() -> Self {
        let mut state = Self { revision: Some(Revision::ZERO), ..Self::default() };
        let settings =
            TokenSettings { description: "Anonymous Token".into(), ..TokenSettings::default() };
        state.insert_token(Stored::builtin(ANONYMOUS_TOKEN, Token::builtin("anonymous", settings)));
        for (id, name, level) in [
            (MANAGEMENT_POLICY, "global-management", "write"),
            (READ_ONLY_POLICY, "builtin/global-read-only", "read"),
        ] {
            let named = ["agent", "key", "node", "service", "session"]
                .map(|resource| format!("{resource}_prefix \"\" {{ policy = {level:?} }}\n"));
            let policy = Policy {
                name: name.into(),
                description: format!("A built-in policy that grants {level} access to everything"),
                rules: format!("acl = {level:?}\noperator = {level:?}\n{}", named.concat()),
                datacenters: Vec::new(),
            };
            state.insert_policy(Stored::builtin(id, policy)).expect("the built-in rules are valid");
        }
        state
    }

    fn insert_token(&mut self, token: Stored<Token>) {
        self.accessors.insert(token.value.secret_sha256.clone(), token.id.clone());
        self.tokens.insert(token.id.clone(), token);
    }

    fn insert_policy(&mut self, policy: Stored<Policy>) -> Result<(), Box<dyn Error>> {
        let rules = Arc::new(Rules::parse(&policy.value.rules)?);
        self.policies.insert(policy.id.clone(), (policy, rules));
        Ok(())
    }
}

fn stored<T: DeserializeOwned>(id: &str, kv: &KeyValue) -> Result<Stored<T>, Box<dyn Error>> {
    Ok(Stored {
        id: id.to_owned(),
        value: decode(FIRST_FORMAT, &kv.value)?,
        create_index: kv.create_revision.get(),
        modify_index: kv.mod_revision.get(),
    })
}
