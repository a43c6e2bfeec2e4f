//! Users and roles as of a revision, and what they may do: the one place that decides.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use synod_crypto::{Sha256Digest, hmac_sha256};
use synod_store::{Event, EventKind, KeyValue, Revision};

use crate::access::{Access, KeyAccess};
use crate::error::AccessError;
use crate::ranges::Ranges;
use crate::record::{PermissionKind, Role, User};

/// Who has this role, and who has this name, may do everything.
pub(crate) const ROOT: &str = "root";

/// Keys of the hidden keyspace. Users and roles are behind theirs.
pub(crate) mod key {
    /// Written with every change.
    pub(crate) const CHANGES: &str = "changes";
    /// There while authentication is on.
    pub(crate) const ENABLED: &str = "enabled";
    /// Written when somebody may no more what they might before.
    pub(crate) const RIGHTS: &str = "rights";
    /// What tokens are signed with.
    pub(crate) const TOKENS: &str = "tokens";
    pub(crate) const ROLE: &str = "role/";
    pub(crate) const USER: &str = "user/";
}

type Records = BTreeMap<synod_store::Bytes, Arc<KeyValue>>;

/// Everything that authorization knows.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    records: Records,
    /// It is complete up to here.
    pub(crate) revision: Revision,
    pub(crate) is_enabled: bool,
    /// The revision at which rights were last taken from someone.
    pub(crate) rights: Revision,
    /// The revision of the last change.
    pub(crate) changed: Revision,
    /// How many changes there were.
    pub(crate) changes: u64,
    pub(crate) users: BTreeMap<String, Grants>,
    pub(crate) roles: BTreeMap<String, Role>,
}

/// A user, and what all their roles add up to.
#[derive(Clone, Debug)]
pub(crate) struct Grants {
    pub(crate) user: User,
    /// Signs the user's tokens. It is another one when the password is.
    pub(crate) token_key: Sha256Digest,
    is_root: bool,
    reads: Ranges,
    writes: Ranges,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) name: String,
    /// What signed the token that said so; `None` for a certificate.
    pub(crate) token_key: Option<Sha256Digest>,
}

impl Identity {
    /// Whom a certificate names.
    pub(crate) fn certified(name: &str) -> Self {
        Self { name: name.into(), token_key: None }
    }
}

impl State {
    /// The state that `records` add up to.
    pub(crate) fn new(
        records: impl IntoIterator<Item = Arc<KeyValue>>,
        revision: Revision,
    ) -> Self {
        let mut by_key = Records::new();
        by_key.extend(records.into_iter().map(|kv| (kv.key.clone(), kv)));
        Self::derive(by_key, revision)
    }

    /// The state after more events.
    pub(crate) fn after(&self, events: &[Arc<Event>], revision: Revision) -> Self {
        let mut records = self.records.clone();
        for event in events {
            match event.kind() {
                EventKind::Delete => records.remove(&event.kv.key),
                EventKind::Put => records.insert(event.kv.key.clone(), Arc::clone(&event.kv)),
            };
        }
        Self::derive(records, revision)
    }

    fn derive(records: Records, revision: Revision) -> Self {
        let find = |key: &str| records.get(key.as_bytes());
        let written = |key| find(key).map_or(Revision::ZERO, |kv| kv.mod_revision);
        let signing = find(key::TOKENS).map(|kv| kv.value.clone()).unwrap_or_default();
        let (mut roles, mut users) = (BTreeMap::new(), BTreeMap::new());
        roles.extend(named::<Role>(&records, key::ROLE));
        for (name, user) in named(&records, key::USER) {
            users.insert(name, Grants::new(user, &roles, &signing));
        }
        Self {
            revision,
            is_enabled: find(key::ENABLED).is_some(),
            rights: written(key::RIGHTS),
            changed: written(key::CHANGES),
            changes: find(key::CHANGES).map_or(0, |kv| kv.version),
            users,
            roles,
            records,
        }
    }

    /// Whether somebody may do something. What no line of this permits is denied.
    pub(crate) fn check(
        &self,
        caller: Option<&Identity>,
        access: &Access,
    ) -> Result<(), AccessError> {
        if !self.is_enabled || *access == Access::Anyone {
            return Ok(());
        }
        let caller = caller.ok_or(AccessError::Unauthenticated)?;
        let grants = self.users.get(&caller.name).ok_or(AccessError::PermissionDenied)?;
        if caller.token_key.is_some_and(|key| key != grants.token_key) {
            return Err(AccessError::InvalidToken);
        }
        let is_permitted = grants.is_root
            || match access {
                Access::Administer => false,
                Access::Anyone => true,
                Access::Keys(keys) => keys.iter().all(|key| grants.permit(key)),
                Access::Role(role) => grants.user.roles.contains(role),
                Access::User(user) => *user == caller.name,
            };
        if is_permitted { Ok(()) } else { Err(AccessError::PermissionDenied) }
    }

    /// Whether somebody needs no permission for any key.
    pub(crate) fn is_root(&self, caller: Option<&Identity>) -> bool {
        let grants = caller.and_then(|caller| self.users.get(&caller.name));
        grants.is_some_and(|grants| grants.is_root)
    }
}

/// The records behind a prefix. One that can't be read gives nobody anything.
fn named<M: Message + Default>(
    records: &Records,
    prefix: &str,
) -> impl Iterator<Item = (String, M)> {
    records.iter().filter_map(move |(key, kv)| {
        let name = std::str::from_utf8(key.strip_prefix(prefix.as_bytes())?).ok()?;
        Some((name.to_owned(), M::decode(&*kv.value).ok()?))
    })
}

impl Grants {
    fn new(user: User, roles: &BTreeMap<String, Role>, signing: &[u8]) -> Self {
        let (mut reads, mut writes) = (Ranges::default(), Ranges::default());
        let granted = user.roles.iter().filter_map(|role| roles.get(role));
        for permission in granted.flat_map(|role| &role.permissions) {
            let range = permission.range();
            let Ok(kind) = PermissionKind::try_from(permission.kind) else { continue };
            if matches!(kind, PermissionKind::Read | PermissionKind::ReadWrite) {
                reads.add(&range);
            }
            if matches!(kind, PermissionKind::Write | PermissionKind::ReadWrite) {
                writes.add(&range);
            }
        }
        Self {
            token_key: hmac_sha256(signing, &[&user.name[..], b"\0", &user.password].concat()),
            is_root: user.roles.iter().any(|role| role == ROOT),
            user,
            reads,
            writes,
        }
    }

    fn permit(&self, access: &KeyAccess) -> bool {
        match access {
            KeyAccess::Read(range) => self.reads.covers(range),
            KeyAccess::Write(range) => self.writes.covers(range),
            // These are resolved to keys before. What is left are keys of other keyspaces.
            KeyAccess::ReadAttached(_) | KeyAccess::WriteAttached(_) => false,
        }
    }
}

pub(crate) fn user_key(name: &str) -> Bytes {
    format!("{}{name}", key::USER).into()
}

pub(crate) fn role_key(name: &str) -> Bytes {
    format!("{}{name}", key::ROLE).into()
}
