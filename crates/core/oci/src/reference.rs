//! Image names, such as `postgres:17` or `registry.example:5000/team/api@sha256:...`.

use std::fmt;
use std::str::FromStr;

use crate::Digest;

/// The registry of a name that states none.
pub const DOCKER_HUB: &str = "docker.io";

/// A validated image name. All spellings of one name are equal, and display as the shortest one
/// that has a tag or digest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageReference {
    registry: String,
    repository: String,
    version: ImageVersion,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ImageVersion {
    Digest(Digest),
    Tag(String),
}

#[derive(Debug, thiserror::Error)]
#[error("invalid image name {text:?}: {reason}")]
pub struct ReferenceError {
    text: String,
    reason: &'static str,
}

impl ImageReference {
    /// Returns the registry's host, with its port if the name has one.
    #[must_use]
    pub fn registry(&self) -> &str {
        &self.registry
    }

    #[must_use]
    pub fn repository(&self) -> &str {
        &self.repository
    }

    #[must_use]
    pub fn digest(&self) -> Option<&Digest> {
        match &self.version {
            ImageVersion::Digest(digest) => Some(digest),
            ImageVersion::Tag(_) => None,
        }
    }

    /// Returns the digest, or else the tag.
    #[must_use]
    pub fn version(&self) -> &str {
        match &self.version {
            ImageVersion::Digest(digest) => digest.as_str(),
            ImageVersion::Tag(tag) => tag,
        }
    }
}

impl FromStr for ImageReference {
    type Err = ReferenceError;

    fn from_str(text: &str) -> Result<Self, ReferenceError> {
        let error = |reason| ReferenceError { text: text.to_owned(), reason };
        let (name, digest) = text.split_once('@').map_or((text, None), |(a, b)| (a, Some(b)));
        let (registry, path) = split_registry(name);
        let (repository, tag) = path.split_once(':').unwrap_or((path, "latest"));
        if !consists_of(registry, ".-_:[]") {
            return Err(error("the registry must be a host with an optional port"));
        }
        if repository.len() > 255 || !repository.split('/').all(is_path_component) {
            return Err(error("a repository has lower-case letters and digits, joined by . _ - /"));
        }
        if tag.len() > 128 || !consists_of(tag, "._-") || tag.starts_with(['.', '-']) {
            return Err(error("a tag has 1 to 128 letters, digits and . _ -"));
        }
        let version = match digest.map(str::parse) {
            Some(Ok(digest)) => ImageVersion::Digest(digest),
            Some(Err(_)) => return Err(error("a digest is `sha256:` and 64 hex digits")),
            None => ImageVersion::Tag(tag.to_owned()),
        };
        let is_official = registry == DOCKER_HUB && !repository.contains('/');
        let repository = format!("{}{repository}", if is_official { "library/" } else { "" });
        Ok(Self { registry: registry.to_ascii_lowercase(), repository, version })
    }
}

impl fmt::Display for ImageReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let repository = self.repository.as_str();
        if (self.registry.as_str(), repository) == split_registry(repository) {
            let official = repository.strip_prefix("library/").filter(|name| !name.contains('/'));
            f.write_str(official.unwrap_or(repository))?;
        } else {
            write!(f, "{}/{repository}", self.registry)?;
        }
        write!(f, "{}{}", if self.digest().is_some() { '@' } else { ':' }, self.version())
    }
}

fn split_registry(name: &str) -> (&str, &str) {
    match name.split_once('/') {
        Some(("index.docker.io" | "registry-1.docker.io", path)) => (DOCKER_HUB, path),
        Some((host, path)) if host.contains(['.', ':']) || host == "localhost" => (host, path),
        _ => (DOCKER_HUB, name),
    }
}

fn consists_of(text: &str, punctuation: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

fn is_path_component(text: &str) -> bool {
    consists_of(text, "._-")
        && !text.contains(char::is_uppercase)
        && text.trim_matches(['.', '_', '-']) == text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_normalized() {
        let digest = Digest::of(b"");
        for (text, registry, repository, shown) in [
            ("postgres", DOCKER_HUB, "library/postgres", "postgres:latest"),
            ("index.docker.io/library/redis:7", DOCKER_HUB, "library/redis", "redis:7"),
            ("team/api:V1.2", DOCKER_HUB, "team/api", "team/api:V1.2"),
            ("docker.io/a.b/c:1", DOCKER_HUB, "a.b/c", "docker.io/a.b/c:1"),
            ("localhost/api", "localhost", "api", "localhost/api:latest"),
            ("[::1]:5000/a/b:1", "[::1]:5000", "a/b", "[::1]:5000/a/b:1"),
            (&format!("a:1@{digest}"), DOCKER_HUB, "library/a", &format!("a@{digest}")),
        ] {
            let name: ImageReference = text.parse().unwrap();
            assert_eq!((name.registry(), name.repository()), (registry, repository));
            assert_eq!(name.to_string(), shown);
            assert_eq!(shown.parse::<ImageReference>().unwrap(), name);
        }
    }

    #[test]
    fn invalid_names_are_refused() {
        for text in ["", "Api", "a:", "a:b:c", "a/../b", "a b", "a@sha256:1", "http://a.b/c", "-a"]
        {
            assert!(text.parse::<ImageReference>().is_err(), "{text}");
        }
    }
}
