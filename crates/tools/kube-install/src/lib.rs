//! Installs Synod in a namespace of Kubernetes.

mod access;
mod install;
mod objects;
mod pods;
mod rollout;
mod settings;
mod uninstall;

pub use access::create_admin_token;
pub use install::Installer;
pub use objects::render;
pub use settings::InstallSettings;
pub use uninstall::{Leftovers, uninstall};
