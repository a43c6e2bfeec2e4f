//! Validation of request paths and route prefixes.

/// Returns whether `path` is valid in a request without encoding: a slash, then visible ASCII
/// except `#`.
pub(crate) fn is_request_path(path: &str) -> bool {
    path.starts_with('/') && path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#')
}

/// Validates a route's path prefix and strips its trailing slash.
pub(crate) fn read_route_path(path: &str) -> Result<String, &'static str> {
    if !path.starts_with('/') {
        return Err("must start with a slash");
    }
    if path == "/" {
        return Ok(path.to_owned());
    }
    if !is_request_path(path) {
        return Err("must be visible ASCII without #");
    }
    if path.contains(['?', '*']) {
        return Err("must be a plain prefix, without ? or *");
    }
    let path = path.strip_suffix('/').unwrap_or(path);
    if path.split('/').skip(1).any(|segment| matches!(segment, "" | "." | "..")) {
        return Err("must not have empty segments, . or ..");
    }
    Ok(path.to_owned())
}

/// Like [`read_route_path`], but keeps a trailing slash.
pub(crate) fn read_exact_path(path: &str) -> Result<String, &'static str> {
    read_route_path(path).map(|_| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_trailing_slash() {
        assert_eq!(read_route_path("/"), Ok("/".into()));
        assert_eq!(read_route_path("/api"), Ok("/api".into()));
        assert_eq!(read_route_path("/api/"), Ok("/api".into()));
    }

    #[test]
    fn rejects_invalid_route_paths() {
        for path in ["", "api", "//", "/a//b", "/a/../b", "/.", "/a?b", "/a#b", "/a b", "/ä", "/*"]
        {
            assert!(read_route_path(path).is_err(), "{path:?}");
        }
    }
}
