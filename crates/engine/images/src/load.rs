//! Loads images from OCI layouts, OCI archives and the archives of `docker save`.

mod original;

use std::fs::File;
use std::io::Read;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::OFlags;
use serde::Deserialize;
use synod_oci::{
    Descriptor, Digest, ImageConfig, ImageIndex, ImageManifest, ManifestDocument, Platform,
    media_type,
};

use crate::error::{ImageError, Result, at, verify};
use crate::stream;
use crate::unpack::{ArchiveKind, open_in_root};
use crate::writer::ImageWriter;

const DOCUMENT_BYTES_MAX: u64 = 4 << 20;
const NAME_ANNOTATIONS: [&str; 2] =
    ["io.containerd.image.name", "org.opencontainers.image.ref.name"];

#[derive(Clone, Debug)]
pub struct LoadedImage {
    pub digest: Digest,
    /// The names that the source gives the image. In a layout, that may be a bare tag.
    pub names: Vec<String>,
}

/// An element of `manifest.json` in an archive of `docker save`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SavedImage {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Option<Vec<String>>,
}

impl ImageWriter {
    /// Adds the images of a directory or archive, or only the one with `tag`. Sets no tags.
    pub fn load(
        &self,
        path: &Path,
        tag: Option<&str>,
        platform: &Platform,
    ) -> Result<Vec<LoadedImage>> {
        let mut file = File::open(path).map_err(at(path))?;
        if !path.is_dir() {
            let mut archive = stream::decompress(&mut file)?;
            let tree =
                self.stage(ArchiveKind::Plain, &mut |pipe| stream::copy(&mut archive, pipe))?;
            return self.load(&tree.directory.0, tag, platform);
        }
        let source = Source { store: self, root: file.into(), tag, platform };
        let images = if path.join("manifest.json").exists() {
            source.load_saved()?
        } else if path.join("index.json").exists() {
            source.load_layout()?
        } else {
            return Err(ImageError::Invalid(
                "it is neither an OCI layout nor the output of `docker save`".into(),
            ));
        };
        if images.is_empty() {
            return Err(ImageError::Invalid(format!(
                "it has no {} for {platform}",
                tag.map_or("image".into(), |tag| format!("tag {tag}"))
            )));
        }
        Ok(images)
    }
}

struct Source<'a> {
    store: &'a ImageWriter,
    root: OwnedFd,
    tag: Option<&'a str>,
    platform: &'a Platform,
}

impl Source<'_> {
    fn saved_images(&self) -> Result<Vec<SavedImage>> {
        serde_json::from_slice(&self.read("manifest.json")?)
            .map_err(|error| ImageError::Invalid(format!("invalid manifest.json: {error}")))
    }

    fn load_saved(&self) -> Result<Vec<LoadedImage>> {
        let mut images = Vec::new();
        for image in self.saved_images()? {
            let names = image.repo_tags.unwrap_or_default();
            if !self.is_selected(&names) {
                continue;
            }
            let config = self.read(&image.config)?;
            let diff_ids = self.add_layers(&config, &image.layers.unwrap_or_default())?;
            let layer = |id| {
                let size = self.store.size(crate::store::layer_name(&id));
                Descriptor::new(media_type::LAYER, id, size)
            };
            let manifest = ImageManifest {
                config: Descriptor::new(
                    media_type::CONFIG,
                    Digest::of(&config),
                    config.len() as u64,
                ),
                layers: diff_ids.into_iter().map(layer).collect(),
            };
            images.push(LoadedImage {
                digest: self.store.add_image(&manifest.to_json(), &config)?,
                names,
            });
        }
        Ok(images)
    }

    fn load_layout(&self) -> Result<Vec<LoadedImage>> {
        let mut images = Vec::new();
        for entry in ImageIndex::parse(&self.read("index.json")?)?.manifests {
            let mut names: Vec<_> = NAME_ANNOTATIONS
                .iter()
                .filter_map(|key| entry.annotations.get(*key).cloned())
                .collect();
            if self.is_selected(&names)
                && entry.platform.is_none_or(|it| self.platform.can_run(&it))
            {
                names.truncate(1);
                images.push(LoadedImage { digest: self.load_manifest(entry.digest)?, names });
            }
        }
        Ok(images)
    }

    fn load_manifest(&self, mut digest: Digest) -> Result<Digest> {
        let blob_path = |digest: &Digest| format!("blobs/sha256/{}", digest.hex());
        // Verified digests cannot form a cycle.
        loop {
            let bytes = self.read(&blob_path(&digest))?;
            verify(&digest, Digest::of(&bytes))?;
            match ManifestDocument::parse(&bytes)? {
                ManifestDocument::Index(index) => {
                    digest = index.select(self.platform)?.digest.clone();
                }
                ManifestDocument::Image(manifest) => {
                    let config = self.read(&blob_path(&manifest.config.digest))?;
                    let paths: Vec<_> =
                        manifest.layers.iter().map(|layer| blob_path(&layer.digest)).collect();
                    self.add_layers(&config, &paths)?;
                    return self.store.add_image(&bytes, &config);
                }
            }
        }
    }

    /// Adds the layers that are absent, and returns the diff ids of all.
    fn add_layers(&self, config: &[u8], paths: &[String]) -> Result<Vec<Digest>> {
        let diff_ids = ImageConfig::parse(config)?.diff_ids;
        if diff_ids.len() != paths.len() {
            return Err(ImageError::Invalid(
                "the manifest and the configuration list different layers".into(),
            ));
        }
        for (path, diff_id) in
            paths.iter().zip(&diff_ids).filter(|(_, id)| !self.store.has_layer(id))
        {
            self.store.add_layer(&mut self.open(path)?, diff_id)?;
        }
        Ok(diff_ids)
    }

    fn is_selected(&self, names: &[String]) -> bool {
        self.tag.is_none_or(|tag| {
            names.iter().any(|name| name == tag || name.ends_with(&format!(":{tag}")))
        })
    }

    fn open(&self, path: &str) -> Result<File> {
        let path = Path::new(path);
        // Opening a FIFO must not block.
        Ok(open_in_root(&self.root, path, OFlags::NONBLOCK)
            .map_err(|error| at(path)(error.into()))?
            .into())
    }

    fn read(&self, path: &str) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        if self.open(path)?.take(DOCUMENT_BYTES_MAX).read_to_end(&mut bytes)? as u64
            == DOCUMENT_BYTES_MAX
        {
            return Err(ImageError::Invalid(format!("{path:?} is larger than 4 MiB")));
        }
        Ok(bytes)
    }
}
