//! The operating system and processor that an image is built for.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A platform, with Go's names for its parts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Platform {
    pub os: String,
    pub architecture: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum PlatformError {
    #[error("invalid platform {0:?}: expected one such as `linux/amd64` or `linux/arm/v7`")]
    Invalid(String),
    #[error("the image is not available for {wanted}, only for {available:?}")]
    Unavailable { wanted: String, available: Vec<String> },
}

impl Platform {
    #[must_use]
    pub fn host() -> Self {
        Self::new("linux", std::env::consts::ARCH, None)
    }

    fn new(os: &str, architecture: &str, variant: Option<&str>) -> Self {
        let architecture = go_architecture(architecture).to_owned();
        Self { os: os.to_owned(), architecture, variant: variant.map(str::to_owned) }
    }

    /// Returns whether this platform runs programs that are built for `image`.
    #[must_use]
    pub fn can_run(&self, image: &Self) -> bool {
        self.os == image.os
            && self.architecture == go_architecture(&image.architecture)
            && (image.variant.is_none() || image.level() <= self.level())
    }

    /// Returns the variant, or the architecture's default. Later variants sort higher.
    pub(crate) fn level(&self) -> &str {
        match (self.variant.as_deref(), self.architecture.as_str()) {
            (Some(variant), _) if !variant.is_empty() => variant,
            (_, "arm") => "v7",
            (_, "arm64") => "v8",
            _ => "v1",
        }
    }
}

fn go_architecture(name: &str) -> &str {
    match name {
        "aarch64" => "arm64",
        "loongarch64" => "loong64",
        "powerpc64" => "ppc64le",
        "x86" | "i386" => "386",
        "x86_64" => "amd64",
        name => name,
    }
}

impl FromStr for Platform {
    type Err = PlatformError;

    fn from_str(text: &str) -> Result<Self, PlatformError> {
        let parts: Vec<_> = text.split('/').collect();
        match parts[..] {
            _ if parts.contains(&"") => Err(PlatformError::Invalid(text.to_owned())),
            ["linux"] => Ok(Self::host()),
            [architecture] => Ok(Self::new("linux", architecture, None)),
            [os, architecture] => Ok(Self::new(os, architecture, None)),
            [os, architecture, variant] => Ok(Self::new(os, architecture, Some(variant))),
            _ => Err(PlatformError::Invalid(text.to_owned())),
        }
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os.escape_debug(), self.architecture.escape_debug())?;
        self.variant.iter().try_for_each(|variant| write!(f, "/{}", variant.escape_debug()))
    }
}
