//! Adds to the image store.

use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::ops::Deref;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use synod_oci::{Digest, ImageConfig, ImageManifest};
use synod_sys::file::sync_directory;

use crate::error::{ImageError, Result, at, optional, verify};
use crate::helper::{remove_tree, unpack_as_owner};
use crate::store::{ImageStore, layer_name};
use crate::stream;
use crate::unpack::ArchiveKind;

/// Write access. Nothing is pruned while a writer exists.
#[derive(Clone, Debug)]
pub struct ImageWriter {
    store: ImageStore,
    _lock: Arc<File>,
}

impl Deref for ImageWriter {
    type Target = ImageStore;

    fn deref(&self) -> &ImageStore {
        &self.store
    }
}

impl ImageStore {
    /// Waits until no prune is running.
    pub fn writer(&self) -> Result<ImageWriter> {
        let lock = self.open_lock()?;
        lock.lock_shared()?;
        Ok(ImageWriter { store: self.clone(), _lock: Arc::new(lock) })
    }
}

/// A path in `tmp/` that is removed on drop.
pub(crate) struct TempPath(pub(crate) PathBuf);

impl Drop for TempPath {
    fn drop(&mut self) {
        // The next prune tries again.
        let _ = remove_tree(&self.0);
    }
}

/// An unpacked archive that is not part of the store yet.
pub(crate) struct StagedTree {
    pub(crate) directory: TempPath,
    pub(crate) digest: Digest,
    size: u64,
}

impl ImageWriter {
    /// Adds an image whose layers are present, and returns its digest.
    pub fn add_image(&self, manifest: &[u8], config: &[u8]) -> Result<Digest> {
        let digest = Digest::of(manifest);
        if self.image(&digest).is_ok() {
            return Ok(digest);
        }
        let config_digest = ImageManifest::parse(manifest)?.config.digest;
        verify(&config_digest, Digest::of(config))?;
        let diff_ids = ImageConfig::parse(config)?.diff_ids;
        if let Some(missing) = diff_ids.into_iter().find(|id| !self.has_layer(id)) {
            return Err(ImageError::Missing(missing));
        }
        self.write(&self.path("configs", config_digest.hex()), config)?;
        self.write(&self.path("manifests", digest.hex()), manifest)?;
        Ok(digest)
    }

    pub fn set_tag(&self, name: &str, digest: &Digest) -> Result<()> {
        if self.tag(name)?.as_ref() != Some(digest) {
            self.write(&self.tag_path(name), format!("{digest} {name}").as_bytes())?;
        }
        Ok(())
    }

    /// Returns whether the tag existed.
    pub fn remove_tag(&self, name: &str) -> Result<bool> {
        Ok(optional(fs::remove_file(self.tag_path(name)))?.is_some())
    }

    /// Unpacks and verifies a layer, which may be compressed.
    pub(crate) fn add_layer(&self, blob: &mut dyn Read, diff_id: &Digest) -> Result<()> {
        let mut archive = stream::decompress(blob)?;
        let tree = self.stage(ArchiveKind::Layer, &mut |pipe| stream::copy(&mut archive, pipe))?;
        verify(diff_id, tree.digest.clone())?;
        Ok(self.commit(&tree, "layers", layer_name(diff_id))?)
    }

    /// Unpacks an archive while `produce` writes it.
    pub(crate) fn stage(
        &self,
        kind: ArchiveKind,
        produce: &mut Producer,
    ) -> io::Result<StagedTree> {
        let directory = self.temp_path()?;
        fs::create_dir(&directory.0).map_err(at(&self.root))?;
        fs::set_permissions(&directory.0, Permissions::from_mode(0o755))?;
        let (reader, mut writer) = io::pipe()?;
        // A smaller pipe is only slower.
        let _ = rustix::pipe::fcntl_setpipe_size(&writer, 1 << 20);
        let (digest, size) = std::thread::scope(|scope| {
            let unpacking = scope.spawn(|| unpack_as_owner(reader, &directory.0, kind));
            let produced = produce(&mut writer);
            drop(writer);
            let unpacked =
                unpacking.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            match produced {
                Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
                produced => unpacked.and(produced),
            }
        })?;
        Ok(StagedTree { directory, digest, size })
    }

    pub(crate) fn commit(&self, tree: &StagedTree, directory: &str, name: &str) -> io::Result<()> {
        fs::write(self.path("sizes", name), tree.size.to_string()).map_err(at(&self.root))?;
        // This is much faster than syncing each file.
        rustix::fs::syncfs(File::open(&self.root)?)?;
        let path = self.path(directory, name);
        match fs::rename(&tree.directory.0, &path) {
            // If it exists, another process has added the same content.
            Err(error) if !path.is_dir() => Err(at(&path)(error)),
            _ => sync_directory(&self.root.join(directory)),
        }
    }

    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let temp = self.temp_path()?;
        let mut file = File::create(&temp.0).map_err(at(path))?;
        file.write_all(bytes).and_then(|()| file.sync_all()).map_err(at(path))?;
        fs::rename(&temp.0, path)?;
        sync_directory(path.parent().unwrap_or(path))
    }

    pub(crate) fn temp_path(&self) -> io::Result<TempPath> {
        Ok(TempPath(self.path("tmp", &synod_sys::random::hex(8)?)))
    }
}

/// Writes an archive, and returns its digest and size.
type Producer<'a> = dyn FnMut(&mut dyn Write) -> io::Result<(Digest, u64)> + 'a;
