//! The decisions of the Fetch standard's CORS protocol.

use synod_spec::Cors;

/// Returns whether pages from `origin` may read responses.
#[must_use]
pub fn allows_origin(cors: &Cors, origin: &str) -> bool {
    cors.origins.iter().any(|pattern| match pattern.split_once('*') {
        None => pattern == origin,
        Some(("", "")) => true,
        Some((scheme, suffix)) => {
            let labels = origin.strip_prefix(scheme).and_then(|rest| rest.strip_suffix(suffix));
            labels.is_some_and(|labels| labels.split('.').all(is_label))
        }
    })
}

fn is_label(label: &str) -> bool {
    !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// Checks a preflight request. `headers` is a comma-separated list.
///
/// # Errors
/// Returns the reason to refuse it.
pub fn check_preflight(
    cors: &Cors,
    origin: &str,
    method: &str,
    headers: &str,
) -> Result<(), &'static str> {
    if !allows_origin(cors, origin) {
        return Err("the origin is not in the route's `cors.origins`");
    }
    if !cors.methods.iter().any(|allowed| allowed == "*" || allowed == method) {
        return Err("the method is not in the route's `cors.methods`");
    }
    let is_allowed = |name: &str| {
        cors.headers.iter().any(|allowed| allowed == "*" || allowed.eq_ignore_ascii_case(name))
    };
    if !headers.split(',').map(str::trim).filter(|name| !name.is_empty()).all(is_allowed) {
        return Err("a requested header is not in the route's `cors.headers`");
    }
    Ok(())
}
