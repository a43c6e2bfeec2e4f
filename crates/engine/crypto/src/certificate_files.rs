//! A certificate in files that somebody else renews.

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

/// How long files are taken to be as they were. They are small and looked at while a client waits, but
/// not for each of many that come at once.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Shows the certificate that the files hold at the time, so that a new one needs no restart. What can't
/// be used, as when only one of the two is written yet, changes nothing.
#[derive(Debug)]
pub(crate) struct CertificateFiles {
    certificate: PathBuf,
    key: PathBuf,
    cache: Mutex<CachedCertificate>,
}

/// What the files held when they were good, and how they looked last.
#[derive(Debug)]
struct CachedCertificate {
    pair: Arc<CertifiedKey>,
    stamps: PemFileStamps,
    checked_at: Instant,
}

/// Time of change and length of both files, where they are there.
type PemFileStamps = [Option<(SystemTime, u64)>; 2];

impl CertificateFiles {
    /// Certificates, leaf first, and their key (PEM).
    pub(crate) fn open(certificate: &Path, key: &Path) -> Result<Self, Error> {
        let stamps = stat_files(certificate, key);
        let pair = Arc::new(load(certificate, key)?);
        let cache = Mutex::new(CachedCertificate { pair, stamps, checked_at: Instant::now() });
        Ok(Self { certificate: certificate.into(), key: key.into(), cache })
    }

    fn current(&self, now: Instant) -> Arc<CertifiedKey> {
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        if now.saturating_duration_since(cache.checked_at) >= CHECK_INTERVAL {
            cache.checked_at = now;
            // Before they are read: what is written meanwhile is a change for the next time.
            let stamps = stat_files(&self.certificate, &self.key);
            if stamps != cache.stamps {
                cache.stamps = stamps;
                self.reload(&mut cache.pair);
            }
        }
        Arc::clone(&cache.pair)
    }

    fn reload(&self, pair: &mut Arc<CertifiedKey>) {
        let file = self.certificate.display();
        match load(&self.certificate, &self.key) {
            Ok(new) => {
                *pair = Arc::new(new);
                tracing::info!(%file, "a new certificate is shown from now on");
            }
            Err(error) => {
                let reason = std::error::Error::source(&error).map(ToString::to_string);
                tracing::warn!(%file, %error, reason, "the new certificate can't be used; the old one stays");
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
        let [certificate, key, new] =
            ["certificate", "key", "new"].map(|name| directory.path().join(name));
        let authority = ClusterCa::create(ClusterId::new(1)).unwrap();
        // Names of different lengths, since the clock of files may not tell two writes apart.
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

        let renewed = issue("renewed.example", &new);
        std::fs::copy(&new, &certificate).unwrap();
        assert_eq!(presented(1), old, "the key is not there yet");
        std::fs::write(&key, "half a k").unwrap();
        assert_eq!(presented(2), old, "the key is half written");
        std::fs::copy(&new, &key).unwrap();
        assert_eq!(presented(2), old, "it was looked at just now");
        assert_eq!(presented(3), renewed);
        std::fs::remove_file(&key).unwrap();
        assert_eq!(presented(4), renewed);
    }
}
