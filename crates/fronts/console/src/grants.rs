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
const LINK_LASTS: Duration = Duration::from_secs(10 * 60);
/// How long a browser stays signed in.
pub(crate) const SESSION_LASTS: Duration = Duration::from_secs(30 * 24 * 3600);

pub(crate) struct Grants {
    host: String,
    links: Shelf,
    sessions: Shelf,
}

/// Grants of one kind.
struct Shelf {
    directory: PathBuf,
    lasts: Duration,
}

impl Grants {
    pub(crate) fn open(directory: &Path) -> io::Result<Self> {
        let shelf = |name, lasts| {
            let directory = directory.join(name);
            fs::create_dir_all(&directory).map(|()| Shelf { directory, lasts })
        };
        let (links, sessions) = (shelf("links", LINK_LASTS)?, shelf("sessions", SESSION_LASTS)?);
        Ok(Self { host: host(&directory.join("host"))?, links, sessions })
    }

    /// The name under which the console answers. Cookies are not kept apart by ports, so a program that knew it could
    /// have a browser bring them.
    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    pub(crate) fn invite(&self, holder: &ConsoleUser, port: u16) -> io::Result<ConsoleLink> {
        let url = format!("http://{}:{port}/?token={}", self.host, self.links.put(holder)?);
        Ok(ConsoleLink { url, port, seconds: LINK_LASTS.as_secs() })
    }

    /// Uses a link up, and answers the secret of the session that it becomes. `None` when it is no link, or no more.
    pub(crate) fn redeem(&self, token: &str) -> io::Result<Option<String>> {
        let Some(holder) = self.links.get(token) else { return Ok(None) };
        // Of two who come at once, one removes it.
        match fs::remove_file(self.links.path(token)) {
            Ok(()) => self.sessions.put(&holder).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn session(&self, secret: &str) -> Option<ConsoleUser> {
        self.sessions.get(secret)
    }

    /// Ends all links and sessions.
    pub(crate) fn revoke(&self) -> io::Result<()> {
        self.links.remove(|_| true)?;
        self.sessions.remove(|_| true)
    }
}

impl Shelf {
    /// Answers the new secret.
    fn put(&self, holder: &ConsoleUser) -> io::Result<String> {
        self.remove(|path| self.is_over(path))?;
        let secret = random::hex(16)?;
        replace(&self.path(&secret), &serde_json::to_vec(holder)?, Durability::Volatile)?;
        Ok(secret)
    }

    fn get(&self, secret: &str) -> Option<ConsoleUser> {
        let path = Some(self.path(secret)).filter(|path| !self.is_over(path))?;
        serde_json::from_slice(&fs::read(path).ok()?).ok()
    }

    fn remove(&self, is_meant: impl Fn(&Path) -> bool) -> io::Result<()> {
        for entry in fs::read_dir(&self.directory)? {
            let path = entry?.path();
            match is_meant(&path).then(|| fs::remove_file(&path)) {
                Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    fn is_over(&self, path: &Path) -> bool {
        let written = fs::metadata(path).and_then(|file| file.modified());
        // Its time lies ahead when the clock was set back.
        let age = |at: std::time::SystemTime| at.elapsed().unwrap_or_else(|ahead| ahead.duration());
        written.is_ok_and(|at| age(at) > self.lasts)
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
fn host(path: &Path) -> io::Result<String> {
    const LETTERS: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
    let is_whole = |name: &str| name.starts_with("synod-") && name.ends_with(".localhost");
    if let Some(name) = fs::read_to_string(path).ok().filter(|name| is_whole(name.trim())) {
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

    fn token(grants: &Grants) -> String {
        let holder = ConsoleUser { name: "a guest".into(), role: ConsoleRole::Viewer };
        grants.invite(&holder, 1).unwrap().url.split_once("token=").unwrap().1.to_owned()
    }

    #[test]
    fn a_link_becomes_one_session_which_outlives_the_daemon() {
        let directory = tempfile::tempdir().unwrap();
        let grants = Grants::open(directory.path()).unwrap();
        let token = token(&grants);
        assert_eq!(grants.session(&token), None);
        let secret = grants.redeem(&token).unwrap().expect("the first use");
        assert_eq!(grants.redeem(&token).unwrap(), None);
        let next = Grants::open(directory.path()).unwrap();
        assert_eq!(next.host(), grants.host());
        assert_eq!(next.session(&secret).map(|holder| holder.role), Some(ConsoleRole::Viewer));
        next.revoke().unwrap();
        assert_eq!(next.session(&secret), None);
    }

    #[test]
    fn an_old_link_is_refused_and_removed() {
        let directory = tempfile::tempdir().unwrap();
        let grants = Grants::open(directory.path()).unwrap();
        let old = token(&grants);
        let file = fs::File::open(grants.links.path(&old)).unwrap();
        file.set_modified(SystemTime::now() - LINK_LASTS - Duration::from_secs(1)).unwrap();
        assert_eq!(grants.redeem(&old).unwrap(), None);
        token(&grants);
        assert!(!grants.links.path(&old).exists());
    }
}
