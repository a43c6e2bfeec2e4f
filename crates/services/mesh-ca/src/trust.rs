//! The roots that nodes trust, and the steps that replace one.

#[cfg(test)]
mod model;

use serde::{Deserialize, Serialize};
use synod_controller::VersionedRecord;

use crate::NodeCertificates;

/// The public half of the mesh's CA, which every node watches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshTrust {
    /// The cluster id in the trust domain. It outlasts rotations and restores.
    pub cluster: u64,
    /// The old root and then the new one during a rotation, and otherwise the only root.
    pub roots: Vec<MeshRoot>,
    pub step: RotationStep,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshRoot {
    pub id: String,
    pub expires_ms: u64,
    /// As PEM.
    pub certificate: String,
}

/// Every node must confirm a step before the next begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RotationStep {
    /// No rotation is in progress.
    #[default]
    Idle,
    /// Nodes also trust the new root, and the old one still signs.
    Trust,
    /// The new root signs, and nodes replace their certificates.
    Reissue,
    /// Nodes stop trusting the old root.
    Retire,
}

impl MeshTrust {
    /// The key in the keyspace `synod`.
    pub const KEY: &str = "mesh/trust";

    /// Returns the root that signs certificates.
    #[must_use]
    pub fn signer(&self) -> &MeshRoot {
        &self.roots[usize::from(self.step == RotationStep::Reissue)]
    }

    /// Returns the roots as PEM.
    #[must_use]
    pub fn bundle(&self) -> String {
        self.roots.iter().map(|root| root.certificate.as_str()).collect()
    }

    #[must_use]
    pub fn root_ids(&self) -> Vec<String> {
        self.roots.iter().map(|root| root.id.clone()).collect()
    }

    /// Returns the next step. Calls `new_root` if that step begins a rotation.
    pub fn next<E>(&self, new_root: impl FnOnce() -> Result<MeshRoot, E>) -> Result<Self, E> {
        let mut roots = self.roots.clone();
        let step = match self.step {
            RotationStep::Idle => {
                roots.push(new_root()?);
                RotationStep::Trust
            }
            RotationStep::Trust => RotationStep::Reissue,
            RotationStep::Reissue => {
                roots.remove(0);
                RotationStep::Retire
            }
            RotationStep::Retire => RotationStep::Idle,
        };
        Ok(Self { cluster: self.cluster, roots, step })
    }

    /// Returns the reason why `node` does not confirm the current step, or `None` if it does.
    #[must_use]
    pub fn unconfirmed_reason(&self, node: &NodeCertificates) -> Option<String> {
        let signer = &self.signer().id;
        if node.error.is_some() {
            return node.error.clone();
        }
        // A node that has not seen the new signer may still receive a certificate of the old one.
        if node.roots != self.root_ids() || node.signer.as_ref() != Some(signer) {
            return Some("it has not applied the current step".to_owned());
        }
        let outdated = node.identities.iter().find(|held| held.root != *signer)?;
        Some(format!("its certificate of {} is from root {}", outdated.identity, outdated.root))
    }
}

impl VersionedRecord for MeshTrust {
    type Key = ();

    fn parse_key(key: &str) -> Option<()> {
        (key == Self::KEY).then_some(())
    }

    fn check(&self, (): &()) -> Result<(), String> {
        let has_two = matches!(self.step, RotationStep::Trust | RotationStep::Reissue);
        let is_valid = self.roots.len() == 1 + usize::from(has_two);
        is_valid.then_some(()).ok_or_else(|| "the roots do not match the step".to_owned())
    }
}
