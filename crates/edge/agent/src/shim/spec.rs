//! What a shim is told to run.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use synod_sys::user::Credentials;

use crate::log::SegmentLimits;

/// What a shim is told to run: one line of JSON on its standard input. It is written and read by
/// the same binary, except while that is being replaced where there is no `/proc`. So fields are only
/// ever added, with a default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShimSpec {
    /// The instance's id.
    pub(crate) instance: String,
    pub(crate) directory: PathBuf,
    /// Where the slot's log segments are.
    pub(crate) log_directory: PathBuf,
    pub(crate) log_limits: SegmentLimits,
    /// The program's path, already found.
    pub(crate) program: PathBuf,
    /// Its arguments, its own name first.
    pub(crate) args: Vec<String>,
    /// Its whole environment.
    pub(crate) environment: BTreeMap<String, String>,
    pub(crate) working_directory: PathBuf,
    /// The control group that was made for it.
    pub(crate) cgroup: Option<PathBuf>,
    /// How it is asked to end.
    pub(crate) stop_signal: i32,
    /// From there to the kill, in milliseconds.
    pub(crate) stop_grace_ms: u64,
    /// How long the instance outlives a daemon that is gone, in milliseconds; `None` for ever.
    pub(crate) orphan_after_ms: Option<u64>,
    /// In whose name it runs; `None` for the shim's own user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) credentials: Option<CredentialsRecord>,
    /// Whether its standard input stays open as long as it runs. It is empty either way.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) open_input: bool,
    /// Whether it is a service, which is no longer ready once its program has ended, however well.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_service: bool,
    /// How many files it may open; `None` for as many as the shim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) open_files: Option<u64>,
    /// `None` for that of the shim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) umask: Option<u32>,
    /// Whether it may start a daemon. What it starts is no part of it and runs on when it ends, and it is started again
    /// when there is no daemon that would.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_alone: bool,
}

/// In whose name a program runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CredentialsRecord {
    user: u32,
    group: u32,
    groups: Vec<u32>,
}

impl From<Credentials> for CredentialsRecord {
    fn from(Credentials { user, group, groups }: Credentials) -> Self {
        Self { user, group, groups }
    }
}

impl From<CredentialsRecord> for Credentials {
    fn from(CredentialsRecord { user, group, groups }: CredentialsRecord) -> Self {
        Self { user, group, groups }
    }
}
