//! Users and roles at one revision, and the authorization rules.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use synod_crypto::{Sha256Digest, hmac_sha256};
use synod_store::{Event, EventKind, KeyValue, Revision};

use crate::access::{KeyAccess, RequiredAccess};
use crate::error::AccessError;
use crate::ranges::KeyRangeSet;
use crate::record::{PermissionKind, RoleRecord, UserRecord};

/// The name of the administrator, and of the role that allows everything.
pub(crate) const ROOT: &str = "root";

/// Keys of the hidden keyspace. `ROLE` and `USER` are prefixes.
pub(crate) mod key {
    /// Written with every change.
    pub(crate) const CHANGES: &str = "changes";
    /// Exists while authentication is enabled.
    pub(crate) const ENABLED: &str = "enabled";
    /// Written whenever rights are revoked.
    pub(crate) const REVOCATIONS: &str = "rights";
    /// Holds the secret from which users' token keys are derived.
    pub(crate) const SIGNING_KEY: &str = "tokens";
    pub(crate) const ROLE: &str = "role/";
    pub(crate) const USER: &str = "user/";
}

type RecordMap = BTreeMap<synod_store::Bytes, Arc<KeyValue>>;

/// The decoded contents of the hidden keyspace.
#[derive(Clone, Debug, Default)]
pub(crate) struct AuthState {
    records: RecordMap,
    /// The revision that this state reflects.
    pub(crate) revision: Revision,
    pub(crate) is_enabled: bool,
    /// The revision at which rights were last revoked.
    pub(crate) last_revocation: Revision,
    /// The revision of the last change.
    pub(crate) last_change: Revision,
    pub(crate) change_count: u64,
    pub(crate) users: BTreeMap<String, UserGrants>,
    pub(crate) roles: BTreeMap<String, RoleRecord>,
}

/// A user with the combined permissions of their roles.
#[derive(Clone, Debug)]
pub(crate) struct UserGrants {
    pub(crate) user: UserRecord,
    /// Signs the user's tokens. It changes with the password.
    pub(crate) token_key: Sha256Digest,
    is_root: bool,
    reads: KeyRangeSet,
    writes: KeyRangeSet,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UserIdentity {
    pub(crate) name: String,
    /// The key that signed the user's token, or `None` for a certificate.
    pub(crate) token_key: Option<Sha256Digest>,
}

impl UserIdentity {
    pub(crate) fn from_certificate(name: &str) -> Self {
        Self { name: name.into(), token_key: None }
    }
}

impl AuthState {
    pub(crate) fn new(
        records: impl IntoIterator<Item = Arc<KeyValue>>,
        revision: Revision,
    ) -> Self {
        let mut by_key = RecordMap::new();
        by_key.extend(records.into_iter().map(|kv| (kv.key.clone(), kv)));
        Self::from_records(by_key, revision)
    }

    /// Returns a new state with `events` applied.
    pub(crate) fn with_events(&self, events: &[Arc<Event>], revision: Revision) -> Self {
        let mut records = self.records.clone();
        for event in events {
            match event.kind() {
                EventKind::Delete => records.remove(&event.kv.key),
                EventKind::Put => records.insert(event.kv.key.clone(), Arc::clone(&event.kv)),
            };
        }
        Self::from_records(records, revision)
    }

    fn from_records(records: RecordMap, revision: Revision) -> Self {
        let find = |key: &str| records.get(key.as_bytes());
        let mod_revision = |key| find(key).map_or(Revision::ZERO, |kv| kv.mod_revision);
        let signing_key = find(key::SIGNING_KEY).map(|kv| kv.value.clone()).unwrap_or_default();
        let (mut roles, mut users) = (BTreeMap::new(), BTreeMap::new());
        roles.extend(decode_records::<RoleRecord>(&records, key::ROLE));
        for (name, user) in decode_records(&records, key::USER) {
            users.insert(name, UserGrants::new(user, &roles, &signing_key));
        }
        Self {
            revision,
            is_enabled: find(key::ENABLED).is_some(),
            last_revocation: mod_revision(key::REVOCATIONS),
            last_change: mod_revision(key::CHANGES),
            change_count: find(key::CHANGES).map_or(0, |kv| kv.version),
            users,
            roles,
            records,
        }
    }

    /// Checks whether `caller` has `access`. Anything not explicitly allowed is denied.
    pub(crate) fn check(
        &self,
        caller: Option<&UserIdentity>,
        access: &RequiredAccess,
    ) -> Result<(), AccessError> {
        if !self.is_enabled || *access == RequiredAccess::Anyone {
            return Ok(());
        }
        let caller = caller.ok_or(AccessError::Unauthenticated)?;
        let grants = self.users.get(&caller.name).ok_or(AccessError::PermissionDenied)?;
        if caller.token_key.is_some_and(|key| key != grants.token_key) {
            return Err(AccessError::InvalidToken);
        }
        let is_permitted = grants.is_root
            || match access {
                RequiredAccess::Administer => false,
                RequiredAccess::Anyone => true,
                RequiredAccess::Keys(keys) => keys.iter().all(|key| grants.allows(key)),
                RequiredAccess::Role(role) => grants.user.roles.contains(role),
                RequiredAccess::User(user) => *user == caller.name,
            };
        if is_permitted { Ok(()) } else { Err(AccessError::PermissionDenied) }
    }

    /// Returns whether `caller` has the root role.
    pub(crate) fn is_root(&self, caller: Option<&UserIdentity>) -> bool {
        let grants = caller.and_then(|caller| self.users.get(&caller.name));
        grants.is_some_and(|grants| grants.is_root)
    }
}

/// Decodes the records under `prefix`, with their names. A corrupt record is skipped, so it grants
/// nothing.
fn decode_records<M: Message + Default>(
    records: &RecordMap,
    prefix: &str,
) -> impl Iterator<Item = (String, M)> {
    records.iter().filter_map(move |(key, kv)| {
        let name = std::str::from_utf8(key.strip_prefix(prefix.as_bytes())?).ok()?;
        Some((name.to_owned(), M::decode(&*kv.value).ok()?))
    })
}

impl UserGrants {
    fn new(user: UserRecord, roles: &BTreeMap<String, RoleRecord>, signing_key: &[u8]) -> Self {
        let (mut reads, mut writes) = (KeyRangeSet::default(), KeyRangeSet::default());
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
            token_key: hmac_sha256(signing_key, &[&user.name[..], b"\0", &user.password].concat()),
            is_root: user.roles.iter().any(|role| role == ROOT),
            user,
            reads,
            writes,
        }
    }

    fn allows(&self, access: &KeyAccess) -> bool {
        match access {
            KeyAccess::Read(range) => self.reads.covers(range),
            KeyAccess::Write(range) => self.writes.covers(range),
            // Leases were already resolved to keys. A remaining lease has keys in other keyspaces.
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
