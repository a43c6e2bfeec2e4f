//! Validates changes, and turns them into writes.

use std::time::SystemTime;

use serde::Serialize;
use synod_consul_policy::Rules;
use synod_controller::{FIRST_FORMAT, encode};

use crate::error::AclError;
use crate::record::{BOOTSTRAPPED, POLICIES, Policy, Stored, TOKENS, Token, TokenSettings, digest};
use crate::state::AclState;

const RESERVED_IDS: &str = "00000000-0000-0000-0000-0000000000";
/// The number of expired tokens that the creation of a token deletes.
const EXPIRED_BATCH: usize = 32;

/// A key and its new value. `None` deletes it.
pub(crate) type Write = (String, Option<Vec<u8>>);

/// The parts of a token that cannot change.
pub struct NewToken {
    pub accessor: String,
    pub secret: String,
    pub expires: Option<SystemTime>,
}

impl NewToken {
    /// Generates the accessor and the secret where they are empty.
    pub fn new(
        accessor: &str,
        secret: &str,
        expires: Option<SystemTime>,
    ) -> Result<Self, AclError> {
        let or_random = |id: &str| if id.is_empty() { random_id() } else { Ok(id.to_owned()) };
        Ok(Self { accessor: or_random(accessor)?, secret: or_random(secret)?, expires })
    }
}

/// Returns a random UUID.
pub fn random_id() -> Result<String, AclError> {
    let hex = const_hex::encode(synod_crypto::random::<16>()?);
    Ok([&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-"))
}

#[derive(Clone, Copy)]
pub enum AclChange<'a> {
    /// Creates the first management token.
    Bootstrap(&'a NewToken),
    CreateToken(&'a NewToken, &'a TokenSettings),
    /// `secret`, if given, must be the token's.
    UpdateToken {
        accessor: &'a str,
        secret: Option<&'a str>,
        settings: &'a TokenSettings,
    },
    DeleteToken(&'a str),
    CreatePolicy(&'a str, &'a Policy),
    UpdatePolicy(&'a str, &'a Policy),
    DeletePolicy(&'a str),
}

impl AclChange<'_> {
    /// Returns no writes if the change has no effect.
    pub(crate) fn plan(self, state: &AclState, now: SystemTime) -> Result<Vec<Write>, AclError> {
        match self {
            Self::Bootstrap(_) if state.bootstrapped => Err(AclError::AlreadyBootstrapped),
            Self::Bootstrap(new) => {
                let settings = TokenSettings::management("Bootstrap Token (Global Management)");
                let mut writes = create_token(state, new, &settings, now)?;
                writes.push((BOOTSTRAPPED.into(), Some(Vec::new())));
                Ok(writes)
            }
            Self::CreateToken(new, settings) => create_token(state, new, settings, now),
            Self::UpdateToken { accessor, secret, settings } => {
                let old = &state.token(accessor, now).ok_or(AclError::NotFound)?.value;
                let same_secret = secret.is_none_or(|secret| digest(secret) == old.secret_sha256);
                ensure(same_secret, "a token's SecretID cannot change; create a new token")?;
                put_token(state, accessor, &Token { settings: settings.clone(), ..old.clone() })
            }
            // Reporting success here would leave the token valid.
            Self::DeleteToken(id) if state.accessors.contains_key(&digest(id)) => {
                Err(AclError::Invalid("delete a token by its AccessorID, not its SecretID".into()))
            }
            Self::DeleteToken(id) => delete(TOKENS, id, state.tokens.contains_key(id)),
            Self::UpdatePolicy(id, _) if state.policy(id).is_none() => Err(AclError::NotFound),
            Self::CreatePolicy(id, policy) | Self::UpdatePolicy(id, policy) => {
                put_policy(state, id, policy)
            }
            Self::DeletePolicy(id) => delete(POLICIES, id, state.policy(id).is_some()),
        }
    }
}

fn create_token(
    state: &AclState,
    new: &NewToken,
    settings: &TokenSettings,
    now: SystemTime,
) -> Result<Vec<Write>, AclError> {
    for (field, id) in [("AccessorID", &new.accessor), ("SecretID", &new.secret)] {
        let is_uuid = id.split('-').map(str::len).eq([8, 4, 4, 4, 12])
            && id.chars().all(|c| c == '-' || c.is_ascii_hexdigit());
        ensure(is_uuid, format!("Invalid Token: {field} is not a valid UUID"))?;
        // Accessors are not confidential, so none may equal a secret.
        let taken = id.starts_with(RESERVED_IDS)
            || new.accessor == new.secret
            || state.tokens.contains_key(id)
            || state.accessors.contains_key(&digest(id));
        ensure(!taken, format!("Invalid Token: {field} is already in use"))?;
    }
    let token = Token {
        secret_sha256: digest(&new.secret),
        created: now,
        expires: new.expires,
        settings: settings.clone(),
    };
    let mut writes = put_token(state, &new.accessor, &token)?;
    let expired = state.tokens.values().filter(|token| token.value.is_expired(now));
    writes.extend(expired.take(EXPIRED_BATCH).map(|token| (format!("{TOKENS}{}", token.id), None)));
    Ok(writes)
}

fn put_token(state: &AclState, accessor: &str, token: &Token) -> Result<Vec<Write>, AclError> {
    let TokenSettings { service_identities, node_identities, .. } = &token.settings;
    service_identities
        .iter()
        .chain(node_identities)
        .try_for_each(|name| check_name("identity", name))?;
    put(TOKENS, accessor, state.tokens.get(accessor), token)
}

fn put_policy(state: &AclState, id: &str, policy: &Policy) -> Result<Vec<Write>, AclError> {
    ensure(!id.starts_with(RESERVED_IDS), "a built-in policy cannot be changed")?;
    check_name("policy", &policy.name)?;
    let unique = state.policy_by_name(&policy.name).is_none_or(|other| other.id == id);
    ensure(unique, format!("Invalid Policy: A Policy with Name {:?} already exists", policy.name))?;
    Rules::parse(&policy.rules).map_err(|error| AclError::Invalid(error.to_string()))?;
    put(POLICIES, id, state.policy(id), policy)
}

fn put<T: PartialEq + Serialize>(
    prefix: &str,
    id: &str,
    old: Option<&Stored<T>>,
    new: &T,
) -> Result<Vec<Write>, AclError> {
    if old.is_some_and(|old| old.value == *new) {
        return Ok(Vec::new());
    }
    let value = encode(FIRST_FORMAT, new).map_err(|error| AclError::Invalid(error.to_string()))?;
    Ok(vec![(format!("{prefix}{id}"), Some(value))])
}

fn delete(prefix: &str, id: &str, exists: bool) -> Result<Vec<Write>, AclError> {
    ensure(!id.starts_with(RESERVED_IDS), "a built-in token or policy cannot be deleted")?;
    Ok(exists.then(|| (format!("{prefix}{id}"), None)).into_iter().collect())
}

fn check_name(kind: &str, name: &str) -> Result<(), AclError> {
    let valid = (1..=256).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c));
    ensure(
        valid,
        format!(
            "invalid {kind} name {name:?}; use 1 to 256 letters, digits, `-`, `_`, `.` and `/`"
        ),
    )
}

fn ensure(holds: bool, message: impl Into<String>) -> Result<(), AclError> {
    if holds { Ok(()) } else { Err(AclError::Invalid(message.into())) }
}
