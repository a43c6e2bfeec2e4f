//! The console's name, and who may use it: links that work once, and the sessions that they become.
//!
//! Each is a file that is named by the digest of its secret. So they outlive the daemon, a link is used up by removing
//! its file, and the directory tells no secret but the name.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_api::{ConsoleLink, ConsoleUser};
use synod_sys::file::{Durability, replace};
use synod_sys::random;

/// How long a link works.
const LINK_TTL: Duration = Duration::from_secs(10 * 60);
/// How long a browser stays signed in.
pub(crate) const SESSION_TTL: Duration = Duration::from_secs(30 * 24 * 3600);

pub(crate) struct GrantStore {
    host: String,
    links: GrantDir,
    sessions: GrantDir,
}

/// Grants of one kind.
struct GrantDir {
    directory: PathBuf,
    ttl: Duration,
}

impl GrantStore {
    pub(crate) fn open(directory: &Path) -> io::Result<Self> {
        let grant_dir = |name, ttl| {
            let directory = directory.join(name);
            fs::create_dir_all(&directory).map(|()| GrantDir { directory, ttl })
        };
        let (links, sessions) =
            (grant_dir("links", LINK_TTL)?, grant_dir("sessions", SESSION_TTL)?);
        Ok(Self { host: load_or_create_host(&directory.join("host"))?, links, sessions })
    }

    /// The name under which the console answers. Cookies are not kept apart by ports, so a program that knew it could
    /// have a browser bring them.
    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    pub(crate) fn invite(&self, user: &ConsoleUser, port: u16) -> io::Result<ConsoleLink> {
        let url = format!("http://{}:{port}/?token={}", self.host, self.links.create(user)?);
        Ok(ConsoleLink { url, port, seconds: LINK_TTL.as_secs() })
    }

    /// Uses a link up, and answers the secret of the session that it becomes. `None` when it is no link, or no more.
    pub(crate) fn redeem(&self, token: &str) -> io::Result<Option<String>> {
        let Some(user) = self.links.get(token) else { return Ok(None) };
        // Of two who come at once, one removes it.
        match fs::remove_file(self.links.path(token)) {
            Ok(()) => self.sessions.create(&user).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn session(&self, secret: &str) -> Option<ConsoleUser> {
        self.sessions.get(secret)
    }

    /// Ends all links and sessions.
    pub(crate) fn revoke(&self) -> io::Result<()> {
        self.links.remove_if(|_| true)?;
        self.sessions.remove_if(|_| true)
    }
}

impl GrantDir {
    /// Answers the new secret.
    fn create(&self, user: &ConsoleUser) -> io::Result<String> {
        self.remove_if(|path| self.is_expired(path))?;
        let secret = random::hex(16)?;
        replace(&self.path(&secret), &serde_json::to_vec(user)?, Durability::Volatile)?;
        Ok(secret)
    }

    fn get(&self, secret: &str) -> Option<ConsoleUser> {
        let path = Some(self.path(secret)).filter(|path| !self.is_expired(path))?;
        serde_json::from_slice(&fs::read(path).ok()?).ok()
    }

    fn remove_if(&self, predicate: impl Fn(&Path) -> bool) -> io::Result<()> {
        for entry in fs::read_dir(&self.directory)? {
            let path = entry?.path();
            match predicate(&path).then(|| fs::remove_file(&path)) {
                Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    fn is_expired(&self, path: &Path) -> bool {
        let written = fs::metadata(path).and_then(|file| file.modified());
        // Its time lies ahead when the clock was set back.
        let age = |at: std::time::SystemTime| at.elapsed().unwrap_or_else(|ahead| ahead.duration());
        written.is_ok_and(|at| age(at) > self.ttl)
    }

    fn path(&self, secret: &str) -> PathBuf {
        self.directory.join(digest(secret))
    }
}

/// What tells a text from others and does not tell the text.
pub(crate) fn digest(text: &str) -> String {
    synod_base::hex(&synod_crypto::sha256(text.as_bytes())[..16])
}

/// The name in this file, or a new one.
fn load_or_create_host(path: &Path) -> io::Result<String> {
    const LETTERS: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
    let is_valid = |name: &str| name.starts_with("synod-") && name.ends_with(".localhost");
    if let Some(name) = fs::read_to_string(path).ok().filter(|name| is_valid(name.trim())) {
        return Ok(name.trim().to_owned());
    }
    let letters = random::bytes::<10>()?.map(|byte| char::from(LETTERS[usize::from(byte % 32)]));
    let name = format!("synod-{}.localhost", String::from_iter(letters));
    replace(path, name.as_bytes(), Durability::Volatile)?;
    Ok(name)
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use synod_api::ConsoleRole;

    use super::*;

    fn token(grants: &GrantStore) -> String {
        let user = ConsoleUser { name: "a guest".into(), role: ConsoleRole::Viewer };
        grants.invite(&user, 1).unwrap().url.split_once("token=").unwrap().1.to_owned()
    }

    #[test]
    fn link_is_single_use_and_session_survives_restart() {
        let directory = tempfile::tempdir().unwrap();
        let grants = GrantStore::open(directory.path()).unwrap();
        let token = token(&grants);
        assert_eq!(grants.session(&token), None);
        let secret = grants.redeem(&token).unwrap().expect("the first use");
        assert_eq!(grants.redeem(&token).unwrap(), None);
        let next = GrantStore::open(directory.path()).unwrap();
        assert_eq!(next.host(), grants.host());
        assert_eq!(next.session(&secret).map(|user| user.role), Some(ConsoleRole::Viewer));
        next.revoke().unwrap();
        assert_eq!(next.session(&secret), None);
    }

    #[test]
    fn rejects_and_removes_expired_link() {
        let directory = tempfile::tempdir().unwrap();
        let grants = GrantStore::open(directory.path()).unwrap();
        let old = token(&grants);
        let file = fs::File::open(grants.links.path(&old)).unwrap();
        file.set_modified(SystemTime::now() - LINK_TTL - Duration::from_secs(1)).unwrap();
        assert_eq!(grants.redeem(&old).unwrap(), None);
        token(&grants);
        assert!(!grants.links.path(&old).exists());
    }
}
