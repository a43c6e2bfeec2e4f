//! Changes of the catalog, and their limits.

use std::collections::BTreeMap;

use crate::record::MANAGED_PREFIX;
use crate::{CatalogCheck, CatalogError, CatalogNode, CatalogService, CheckStatus};

/// The most checks of one instance or registration. Replacing all of them fits in one transaction.
pub const CHECKS_MAX: usize = 24;
const NAME_BYTES_MAX: usize = 512;
const META_PAIRS_MAX: usize = 64;
const META_KEY_BYTES_MAX: usize = 128;
const META_VALUE_BYTES_MAX: usize = 512;

/// An atomic change of one node's records. Deregistering something unknown succeeds.
#[derive(Clone, Debug)]
pub enum CatalogChange {
    Register(Box<CatalogRegistration>),
    /// Sets the result of an existing check.
    UpdateCheck {
        id: String,
        status: CheckStatus,
        output: String,
    },
    DeregisterCheck {
        id: String,
    },
    /// Removes an instance and its checks.
    DeregisterService {
        id: String,
    },
    /// Removes the node, its instances and its checks.
    DeregisterNode,
}

#[derive(Clone, Debug, Default)]
pub struct CatalogRegistration {
    pub node: NodeUpdate,
    pub service: Option<CatalogService>,
    pub checks: Vec<CatalogCheck>,
    /// Whether checks that already exist keep their status and output.
    pub keep_status: bool,
    /// Whether to remove the service's checks that `checks` omits.
    pub replace_checks: bool,
}

/// The effect of a registration on its node's record.
#[derive(Clone, Debug, Default)]
pub enum NodeUpdate {
    /// The node must exist.
    #[default]
    Keep,
    CreateIfMissing(CatalogNode),
    Set(CatalogNode),
}

impl From<CatalogRegistration> for CatalogChange {
    fn from(registration: CatalogRegistration) -> Self {
        Self::Register(Box::new(registration))
    }
}

impl CatalogChange {
    /// Checks a client's change against the limits and the reserved ids.
    pub(crate) fn validate(&self, node: &str) -> Result<(), CatalogError> {
        check_name("node name", node)?;
        match self {
            Self::Register(registration) => registration.validate(),
            Self::UpdateCheck { id, .. } | Self::DeregisterCheck { id } => check_id("check ID", id),
            Self::DeregisterService { id } => check_id("service ID", id),
            Self::DeregisterNode => Ok(()),
        }
    }
}

impl CatalogRegistration {
    fn validate(&self) -> Result<(), CatalogError> {
        if let NodeUpdate::CreateIfMissing(node) | NodeUpdate::Set(node) = &self.node {
            check_meta("node", &node.meta)?;
        }
        if let Some(service) = &self.service {
            check_name("service name", &service.name)?;
            check_id("service ID", &service.id)?;
            check_meta("service", &service.meta)?;
        }
        check_count(self.checks.len())?;
        for check in &self.checks {
            check_id("check ID", &check.id)?;
            if !check.service_id.is_empty() {
                check_id("service ID", &check.service_id)?;
            }
        }
        Ok(())
    }
}

pub(crate) fn check_count(checks: usize) -> Result<(), CatalogError> {
    require(checks <= CHECKS_MAX, || {
        format!("Too many checks ({checks}): an instance or a registration may have {CHECKS_MAX}")
    })
}

fn check_id(what: &str, id: &str) -> Result<(), CatalogError> {
    check_name(what, id)?;
    if id.starts_with(MANAGED_PREFIX) { Err(CatalogError::ReadOnly(id.into())) } else { Ok(()) }
}

fn check_name(what: &str, name: &str) -> Result<(), CatalogError> {
    let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control);
    require(is_valid, || {
        format!("Invalid {what}: use 1 to {NAME_BYTES_MAX} bytes without control characters")
    })
}

fn check_meta(owner: &str, meta: &BTreeMap<String, String>) -> Result<(), CatalogError> {
    require(meta.len() <= META_PAIRS_MAX, || {
        format!("Invalid {owner} metadata: use at most {META_PAIRS_MAX} pairs")
    })?;
    meta.iter().try_for_each(|(key, value)| {
        let is_valid = (1..=META_KEY_BYTES_MAX).contains(&key.len())
            && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
            && value.len() <= META_VALUE_BYTES_MAX;
        require(is_valid, || {
            format!(
                "Invalid {owner} metadata at {key:?}: a key has 1 to {META_KEY_BYTES_MAX} letters, \
                 digits, `-` and `_`, and a value at most {META_VALUE_BYTES_MAX} bytes"
            )
        })
    })
}

fn require(holds: bool, message: impl FnOnce() -> String) -> Result<(), CatalogError> {
    if holds { Ok(()) } else { Err(CatalogError::Invalid(message())) }
}
