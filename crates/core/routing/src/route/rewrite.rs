//! Computes rewritten paths and the locations of redirects.

use synod_spec::Redirect;

use crate::{HttpRoute, RequestHost};

impl HttpRoute {
    /// Returns the path to send instead of `path`, which matched this route. The part after the
    /// prefix keeps its escapes.
    #[must_use]
    pub fn rewrite_path(&self, path: &str) -> Option<String> {
        let Some(prefix) = &self.spec.rewrite.prefix else {
            return self.spec.rewrite.path.clone();
        };
        let rest = skip_segments(path, self.path.trim_end_matches('/').matches('/').count());
        Some(match prefix.trim_end_matches('/') {
            // Servers may read a leading `//` as the start of a host.
            "" => format!("/{}", rest.trim_start_matches('/')),
            prefix => format!("{prefix}{rest}"),
        })
    }

    /// Returns the `Location` for a request. A redirect that sets the scheme also resets the port.
    #[must_use]
    pub fn location(
        &self,
        redirect: &Redirect,
        scheme: &str,
        host: &RequestHost<'_>,
        path: &str,
        query: Option<&str>,
    ) -> String {
        let scheme = redirect.scheme.as_deref().unwrap_or(scheme);
        let port = redirect.port.or(host.port().filter(|_| redirect.scheme.is_none()));
        let port = match (scheme, port) {
            ("http", Some(80)) | ("https", Some(443)) | (_, None) => String::new(),
            (_, Some(port)) => format!(":{port}"),
        };
        let host = redirect.host.as_deref().unwrap_or(host.name());
        let rewritten = self.rewrite_path(path);
        let path = rewritten.as_deref().unwrap_or(if path == "*" { "/" } else { path });
        let query = query.map(|query| format!("?{query}")).unwrap_or_default();
        format!("{scheme}://{host}{port}{path}{query}")
    }
}

/// Returns the rest of `path` after `count` segments, not counting those that matching ignores.
fn skip_segments(path: &str, mut count: usize) -> &str {
    let mut rest = if path == "*" { "" } else { path };
    while let Some(tail) = rest.strip_prefix('/').filter(|_| count > 0) {
        count -= usize::from(!tail.starts_with(['/', ';']));
        rest = &tail[tail.find('/').unwrap_or(tail.len())..];
    }
    rest
}
