//! The numbered releases of apps.
//!
//! A release records an app's manifest, and the versions of its configurations and secrets, after
//! one change. [`ReleaseStore`] reads releases and prepares the writes that add one. The caller
//! commits those in the transaction that makes the change.
//!
//! [`AppSettings`] compares manifests without revealing variables, and [`rollback`] holds the
//! decisions of a rollback.

mod diff;
mod error;
mod release;
pub mod revert;
pub mod rollback;
mod setting_diff;
mod settings;
mod store;
#[cfg(test)]
mod tests;
mod used_digests;

pub use diff::ReleaseDiff;
pub use error::ReleaseError;
pub use release::{Release, ReleaseCause, ReleaseManifest, ReleaseSummary, SUMMARIES};
pub use setting_diff::SettingDiff;
pub use settings::{AppSettings, MASK};
pub use store::{RELEASES_MAX, ReleaseDraft, ReleaseStore};
pub use used_digests::UsedDigests;
