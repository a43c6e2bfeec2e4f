//! An image's configuration: its layers, and the defaults of its containers.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::json::{self, nullable};
use crate::{Digest, FormatError, Platform};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageConfig {
    pub platform: Platform,
    /// The build time, in RFC 3339 format.
    pub created: Option<String>,
    /// The digests of the uncompressed layers. The lowest layer comes first.
    pub diff_ids: Vec<Digest>,
    pub entrypoint: Vec<String>,
    pub cmd: Vec<String>,
    /// Entries of the form `NAME=value`.
    pub env: Vec<String>,
    /// `user[:group]`, as names or numbers.
    pub user: Option<String>,
    pub working_dir: Option<String>,
    /// A name such as `SIGQUIT`, or a number.
    pub stop_signal: Option<String>,
    pub volumes: Vec<String>,
    pub healthcheck: Option<Healthcheck>,
}

/// A `HEALTHCHECK`, with Docker's defaults filled in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Healthcheck {
    pub command: HealthCommand,
    pub interval: Duration,
    pub timeout: Duration,
    /// The time after the start during which failures do not count.
    pub start_period: Duration,
    pub retries: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HealthCommand {
    Args(Vec<String>),
    Shell(String),
}

impl ImageConfig {
    pub fn parse(bytes: &[u8]) -> Result<Self, FormatError> {
        let RawImage { platform, created, rootfs, config } = json::parse("configuration", bytes)?;
        let non_empty = |text: Option<String>| text.filter(|text| !text.is_empty());
        Ok(Self {
            platform,
            created,
            diff_ids: rootfs.diff_ids,
            entrypoint: config.entrypoint.unwrap_or_default(),
            cmd: config.cmd.unwrap_or_default(),
            env: config.env.unwrap_or_default(),
            user: non_empty(config.user),
            working_dir: non_empty(config.working_dir),
            stop_signal: non_empty(config.stop_signal),
            volumes: config.volumes.unwrap_or_default().into_keys().collect(),
            healthcheck: config
                .healthcheck
                .and_then(|check| check.resolve(config.shell.as_deref())),
        })
    }
}

#[derive(Deserialize)]
struct RawImage {
    #[serde(flatten)]
    platform: Platform,
    created: Option<String>,
    rootfs: RawRootfs,
    #[serde(default, deserialize_with = "nullable")]
    config: RawConfig,
}

#[derive(Deserialize)]
struct RawRootfs {
    #[serde(default, deserialize_with = "nullable")]
    diff_ids: Vec<Digest>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RawConfig {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    user: Option<String>,
    working_dir: Option<String>,
    stop_signal: Option<String>,
    volumes: Option<BTreeMap<String, IgnoredAny>>,
    healthcheck: Option<RawHealthcheck>,
    shell: Option<Vec<String>>,
}

/// Durations are in nanoseconds. Zero means the default.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct RawHealthcheck {
    test: Option<Vec<String>>,
    interval: u64,
    timeout: u64,
    start_period: u64,
    retries: u32,
}

impl RawHealthcheck {
    fn resolve(self, shell: Option<&[String]>) -> Option<Healthcheck> {
        let (kind, args) =
            self.test.as_ref()?.split_first().filter(|(_, args)| !args.is_empty())?;
        let command = match (kind.as_str(), shell) {
            ("CMD", _) => HealthCommand::Args(args.to_vec()),
            ("CMD-SHELL", None | Some([])) => HealthCommand::Shell(args.join(" ")),
            ("CMD-SHELL", Some(shell)) => HealthCommand::Args([shell, args].concat()),
            _ => return None,
        };
        let or_default = |nanos| match nanos {
            0 => Duration::from_secs(30),
            nanos => Duration::from_nanos(nanos),
        };
        Some(Healthcheck {
            command,
            interval: or_default(self.interval),
            timeout: or_default(self.timeout),
            start_period: Duration::from_nanos(self.start_period),
            retries: if self.retries == 0 { 3 } else { self.retries },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(config: &str) -> ImageConfig {
        ImageConfig::parse(format!(r#"{{"rootfs":{{}},"config":{config}}}"#).as_bytes()).unwrap()
    }

    #[test]
    fn null_and_empty_values_mean_unset() {
        for config in ["null", r#"{"Cmd":null,"User":"","Healthcheck":{"Test":["NONE"]}}"#] {
            assert_eq!(parse(config), ImageConfig::default());
        }
    }

    #[test]
    fn a_health_check_uses_the_shell_of_the_image() {
        let config = r#"{"Shell":["bash","-c"],"Healthcheck":{"Test":["CMD-SHELL","a b"]}}"#;
        let check = parse(config).healthcheck.unwrap();
        assert_eq!(
            check.command,
            HealthCommand::Args(["bash", "-c", "a b"].map(Into::into).into())
        );
        assert_eq!((check.interval.as_secs(), check.retries), (30, 3));
    }
}
