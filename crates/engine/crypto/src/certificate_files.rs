//! Reloads a certificate and key from files that are renewed externally.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::Error;
use crate::pem::parse_certificates;
use crate::provider::provider;

/// The minimum interval between checks for changed files. The files are small, so the check runs
/// inline in a handshake. The interval keeps a burst of handshakes from repeating it.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Presents the certificate currently in the files, so that renewal needs no restart. If the files
/// are invalid, for example because only one has been rewritten, the previous certificate stays in
/// use.
#[derive(Debug)]
pub(crate) struct CertificateFiles {
    certificate: PathBuf,
    key: PathBuf,
    cache: Mutex<CachedCertificate>,
}

/// The last valid certificate and the most recently seen file metadata.
#[derive(Debug)]
struct CachedCertificate {
    certified_key: Arc<CertifiedKey>,
    stamps: PemFileStamps,
    checked_at: Instant,
}

/// The modification time and length of both files; `None` for a missing file.
type PemFileStamps = [Option<(SystemTime, u64)>; 2];

impl CertificateFiles {
    /// Loads a certificate chain, leaf first, and its key from PEM files.
    pub(crate) fn open(certificate: &Path, key: &Path) -> Result<Self, Error> {
        let stamps = stat_files(certificate, key);
        let certified_key = Arc::new(load(certificate, key)?);
        let cache =
            Mutex::new(CachedCertificate { certified_key, stamps, checked_at: Instant::now() });
        Ok(Self { certificate: certificate.into(), key: key.into(), cache })
    }

    fn current(&self, now: Instant) -> Arc<CertifiedKey> {
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        if now.saturating_duration_since(cache.checked_at) >= CHECK_INTERVAL {
            cache.checked_at = now;
            // Stat before reading, so that the next check detects a concurrent write.
            let stamps = stat_files(&self.certificate, &self.key);
            if stamps != cache.stamps {
                cache.stamps = stamps;
                self.reload(&mut cache.certified_key);
            }
        }
        Arc::clone(&cache.certified_key)
    }

    fn reload(&self, certified_key: &mut Arc<CertifiedKey>) {
        let file = self.certificate.display();
        match load(&self.certificate, &self.key) {
            Ok(new) => {
                *certified_key = Arc::new(new);
                tracing::info!(%file, "reloaded the certificate");
            }
            Err(error) => {
                let reason = std::error::Error::source(&error).map(ToString::to_string);
                tracing::warn!(%file, %error, reason, "failed to load the new certificate; keeping the old one");
            }
        }
    }
}

impl ResolvesServerCert for CertificateFiles {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current(Instant::now()))
    }
}

impl ResolvesClientCert for CertificateFiles {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.current(Instant::now()))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

fn stat_files(certificate: &Path, key: &Path) -> PemFileStamps {
    [certificate, key].map(|path| {
        let metadata = std::fs::metadata(path).ok()?;
        Some((metadata.modified().ok()?, metadata.len()))
    })
}

pub(crate) fn load(certificate: &Path, key: &Path) -> Result<CertifiedKey, Error> {
    let read = |path: &Path| {
        std::fs::read(path).map_err(|source| Error::File { path: path.into(), source })
    };
    let certificates = parse_certificates(&read(certificate)?)?;
    let key =
        PrivateKeyDer::from_pem_slice(&read(key)?).map_err(Error::invalid("the private key"))?;
    CertifiedKey::from_der(certificates, key, &provider())
        .map_err(Error::invalid("the certificate"))
}

#[cfg(test)]
mod tests {
    use synod_base::{ClusterId, MemberId};

    use super::*;
    use crate::{ClusterCa, MemberKey};

    #[test]
    fn reloads_once_both_files_are_valid() {
        let directory = tempfile::tempdir().unwrap();
        let [certificate, key, renewed_path] =
            ["certificate", "key", "new"].map(|name| directory.path().join(name));
        let authority = ClusterCa::create(ClusterId::new(1)).unwrap();
        // Use host names of different lengths, so that the file size changes even if two writes get
        // the same modification time.
        let issue = |host: &str, path: &Path| {
            let key = MemberKey::create().unwrap();
            let issued = authority.issue(MemberId::new(1), &key.request().unwrap(), &[host.into()]);
            let credentials = key.with_certificates(issued.unwrap()).unwrap();
            credentials.save(path).unwrap();
            credentials.certificates()
        };
        let old = issue("old", &certificate);
        std::fs::copy(&certificate, &key).unwrap();
        let files = CertificateFiles::open(&certificate, &key).unwrap();
        let start = files.cache.lock().unwrap().checked_at;
        let presented = |seconds| files.current(start + Duration::from_secs(seconds)).cert.clone();

        let renewed = issue("renewed.example", &renewed_path);
        std::fs::copy(&renewed_path, &certificate).unwrap();
        assert_eq!(presented(1), old, "the key is not there yet");
        std::fs::write(&key, "half a k").unwrap();
        assert_eq!(presented(2), old, "the key is half written");
        std::fs::copy(&renewed_path, &key).unwrap();
        assert_eq!(presented(2), old, "the check interval has not elapsed");
        assert_eq!(presented(3), renewed);
        std::fs::remove_file(&key).unwrap();
        assert_eq!(presented(4), renewed);
    }
}
