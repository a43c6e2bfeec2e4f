//! Reads the layers of a loaded image again from its archive or layout.
//!
//! A registry needs the original bytes. An unpacked layer has another digest, and may have lost
//! the owners of its files.

use std::fs::{self, File};
use std::io::{self, Seek};
use std::path::Path;

use synod_oci::{Descriptor, Digest, ImageManifest, Platform};

use super::Source;
use crate::error::{ImageError, Result, at};
use crate::store::ImageStore;
use crate::stream;
use crate::unpack::ArchiveKind;
use crate::writer::ImageWriter;

impl ImageStore {
    pub fn read_manifest(&self, image: &Digest) -> Result<Vec<u8>> {
        let path = self.path("manifests", image.hex());
        Ok(fs::read(&path).map_err(at(&path))?)
    }
}

impl ImageWriter {
    /// Opens the `wanted` blobs of an image that was loaded from `path`. Does not verify them.
    pub fn open_original_blobs(
        &self,
        path: &Path,
        manifest: &ImageManifest,
        wanted: &[Descriptor],
    ) -> Result<Vec<File>> {
        let mut file = File::open(path).map_err(at(path))?;
        if !path.is_dir() {
            let mut archive = stream::decompress(&mut file)?;
            let tree =
                self.stage(ArchiveKind::Plain, &mut |pipe| stream::copy(&mut archive, pipe))?;
            // Open files outlive their directory.
            return self.open_original_blobs(&tree.directory.0, manifest, wanted);
        }
        let platform = &Platform::host();
        let source = Source { store: self, root: file.into(), tag: None, platform };
        let is_saved = path.join("manifest.json").exists();
        let open = |blob: &Descriptor| match is_saved {
            true => source.open_saved(manifest, blob),
            false => source.open(&format!("blobs/sha256/{}", blob.digest.hex())),
        };
        wanted.iter().map(open).collect()
    }
}

impl Source<'_> {
    fn open_saved(&self, manifest: &ImageManifest, blob: &Descriptor) -> Result<File> {
        let changed = || ImageError::Invalid("the archive has just changed; try again".into());
        let is_config = |bytes: Vec<u8>| Digest::of(&bytes) == manifest.config.digest;
        let mut images = self.saved_images()?.into_iter();
        let image = images.find(|image| self.read(&image.config).is_ok_and(is_config));
        let image = image.ok_or_else(changed)?;
        let Some(index) = manifest.layers.iter().position(|layer| layer == blob) else {
            return self.open(&image.config);
        };
        let mut file = self.open(image.layers.iter().flatten().nth(index).ok_or_else(changed)?)?;
        if file.metadata()?.len() == blob.size {
            return Ok(file);
        }
        // The manifest of a saved image names its uncompressed layers.
        let mut plain = self.store.temp_file()?;
        io::copy(&mut stream::decompress(&mut file)?, &mut plain)?;
        plain.rewind()?;
        Ok(plain)
    }
}
