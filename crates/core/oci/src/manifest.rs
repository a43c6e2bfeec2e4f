//! Image manifests and indexes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::json::{self, nullable};
use crate::{Digest, FormatError, Platform, PlatformError};

pub mod media_type {
    pub const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
    pub const INDEX: &str = "application/vnd.oci.image.index.v1+json";
    pub const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
    pub const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
    pub const DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";
    pub const DOCKER_INDEX: &str = "application/vnd.docker.distribution.manifest.list.v2+json";
    pub const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
}

/// Names a blob or manifest by its content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    #[serde(default)]
    pub media_type: String,
    pub digest: Digest,
    pub size: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub platform: Option<Platform>,
    #[serde(default, deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

impl Descriptor {
    #[must_use]
    pub fn new(media_type: &str, digest: Digest, size: u64) -> Self {
        let media_type = media_type.to_owned();
        Self { media_type, digest, size, platform: None, annotations: BTreeMap::new() }
    }
}

/// The document that a tag or an index entry names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ManifestDocument {
    Image(ImageManifest),
    Index(ImageIndex),
}

impl ManifestDocument {
    pub fn parse(bytes: &[u8]) -> Result<Self, FormatError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Header {
            schema_version: u32,
            config: Option<serde::de::IgnoredAny>,
        }

        let header: Header = json::parse("manifest", bytes)?;
        match (header.schema_version, header.config) {
            (2, Some(_)) => ImageManifest::parse(bytes).map(Self::Image),
            (2, None) => ImageIndex::parse(bytes).map(Self::Index),
            (version, _) => Err(FormatError::SchemaVersion(version)),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct ImageManifest {
    pub config: Descriptor,
    /// The lowest layer comes first.
    #[serde(default, deserialize_with = "nullable")]
    pub layers: Vec<Descriptor>,
}

impl ImageManifest {
    pub fn parse(bytes: &[u8]) -> Result<Self, FormatError> {
        let manifest: Self = json::parse("manifest", bytes)?;
        match manifest.config.media_type.as_str() {
            // Early versions of Docker pushed the configuration without a specific type.
            media_type::CONFIG | media_type::DOCKER_CONFIG | "application/octet-stream" | "" => {
                Ok(manifest)
            }
            _ => Err(FormatError::NotAnImage(manifest.config.media_type)),
        }
    }

    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        let manifest = serde_json::json!({
            "config": self.config,
            "layers": self.layers,
            "mediaType": media_type::MANIFEST,
            "schemaVersion": 2,
        });
        manifest.to_string().into_bytes()
    }
}

/// The manifests of an image's platforms, or the `index.json` of a layout.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct ImageIndex {
    #[serde(deserialize_with = "nullable")]
    pub manifests: Vec<Descriptor>,
}

impl ImageIndex {
    pub fn parse(bytes: &[u8]) -> Result<Self, FormatError> {
        json::parse("index", bytes)
    }

    /// Returns the entry with the latest variant that `wanted` can run, or else one that states no
    /// platform.
    pub fn select(&self, wanted: &Platform) -> Result<&Descriptor, PlatformError> {
        let entries = self.manifests.iter();
        let best = entries
            .filter(|entry| entry.platform.as_ref().is_none_or(|image| wanted.can_run(image)))
            .min_by_key(|entry| Reverse(entry.platform.as_ref().map(Platform::level)));
        best.ok_or_else(|| {
            let platforms = self.manifests.iter().filter_map(|entry| entry.platform.as_ref());
            // Attestations have the platform `unknown/unknown`.
            let available = platforms.filter(|it| it.os != "unknown").map(Platform::to_string);
            PlatformError::Unavailable {
                wanted: wanted.to_string(),
                available: available.collect(),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_yields_the_closest_platform() {
        let platforms = "unknown/unknown windows/amd64 linux/amd64/v3 linux/amd64 \
                         linux/arm/v5 linux/arm/v6 linux/arm64/v8";
        let entry = |platform: &str| Descriptor {
            platform: platform.parse().ok(),
            ..Descriptor::new(media_type::MANIFEST, Digest::of(platform.as_bytes()), 1)
        };
        let index = ImageIndex { manifests: platforms.split(' ').map(entry).collect() };
        for (wanted, expected) in [
            ("linux/x86_64", Some("linux/amd64")),
            ("linux/amd64/v4", Some("linux/amd64/v3")),
            ("arm64", Some("linux/arm64/v8")),
            ("linux/arm", Some("linux/arm/v6")),
            ("linux/arm/v5", Some("linux/arm/v5")),
            ("linux/s390x", None),
        ] {
            let selected = index.select(&wanted.parse().unwrap()).ok().cloned();
            assert_eq!(selected, expected.map(entry), "{wanted}");
        }
    }

    #[test]
    fn charts_and_schema_1_are_refused() {
        let manifest = |media_type| ImageManifest {
            config: Descriptor::new(media_type, Digest::of(b""), 0),
            layers: Vec::new(),
        };
        let image = manifest(media_type::DOCKER_CONFIG);
        assert_eq!(
            ManifestDocument::parse(&image.to_json()).unwrap(),
            ManifestDocument::Image(image)
        );
        let chart = manifest("application/vnd.cncf.helm.config.v1+json").to_json();
        assert!(matches!(ManifestDocument::parse(&chart), Err(FormatError::NotAnImage(_))));
        let old = ManifestDocument::parse(br#"{"schemaVersion":1}"#);
        assert!(matches!(old, Err(FormatError::SchemaVersion(1))));
    }
}
