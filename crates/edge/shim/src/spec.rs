//! What a shim is told to run.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use synod_logs::SegmentLimits;
use synod_sys::user::UserCredentials;

/// What a shim is told to run: one line of JSON on its standard input. New fields need a default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShimSpec {
    /// The instance's id.
    pub instance: String,
    pub directory: PathBuf,
    /// Where the slot's log segments are.
    pub log_directory: PathBuf,
    pub log_limits: SegmentLimits,
    /// The program's path, already found.
    pub program: PathBuf,
    /// Its arguments, its own name first.
    pub args: Vec<String>,
    /// Its whole environment.
    pub environment: BTreeMap<String, String>,
    pub working_directory: PathBuf,
    /// The control group that was made for it.
    pub cgroup: Option<PathBuf>,
    /// How it is asked to end.
    pub stop_signal: i32,
    /// From there to the kill, in milliseconds.
    pub stop_grace_ms: u64,
    /// How long the instance outlives a daemon that is gone, in milliseconds; `None` for ever.
    pub orphan_after_ms: Option<u64>,
    /// In whose name it runs; `None` for the shim's own user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<CredentialsRecord>,
    /// Whether its standard input stays open as long as it runs. It is empty either way.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub open_input: bool,
    /// Whether it is a service, which is no longer ready once its program has ended, however well.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_service: bool,
    /// How many files it may open; `None` for as many as the shim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_files: Option<u64>,
    /// `None` for that of the shim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub umask: Option<u32>,
    /// Whether it may start a daemon. What it starts is no part of it and runs on when it ends, and it is started again
    /// when there is no daemon that would.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "is_alone")]
    pub main_process_only: bool,
}

/// In whose name a program runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialsRecord {
    user: u32,
    group: u32,
    groups: Vec<u32>,
}

impl From<UserCredentials> for CredentialsRecord {
    fn from(UserCredentials { user, group, groups }: UserCredentials) -> Self {
        Self { user, group, groups }
    }
}

impl From<CredentialsRecord> for UserCredentials {
    fn from(CredentialsRecord { user, group, groups }: CredentialsRecord) -> Self {
        Self { user, group, groups }
    }
}
