//! Decides which caller may use which route.

use http::Method;
use synod_peers::UserRole::{Admin, Operator, Viewer};
use synod_peers::{Caller, UserRole};
use synod_rest::{Problem, ProblemKind};

/// A path, the role for `GET`, and the role for other methods. The first match applies, and unlisted
/// paths need an admin. `*` matches one segment, and a final `**` matches zero or more.
const ROLES: &[(&str, UserRole, UserRole)] = &[
    ("/api/**", Viewer, Admin),
    ("/metrics", Viewer, Admin),
    ("/v1/apply", Operator, Operator),
    ("/v1/apps", Viewer, Admin),
    ("/v1/apps/*", Viewer, Operator),
    ("/v1/apps/*/addresses", Viewer, Operator),
    ("/v1/apps/*/config/**", Viewer, Operator),
    ("/v1/apps/*/environment", Operator, Operator),
    ("/v1/apps/*/events/**", Viewer, Operator),
    ("/v1/apps/*/keys/**", Operator, Operator),
    ("/v1/apps/*/logs", Viewer, Operator),
    ("/v1/apps/*/manifest", Viewer, Operator),
    ("/v1/apps/*/mesh", Viewer, Operator),
    ("/v1/apps/*/pending", Viewer, Operator),
    ("/v1/apps/*/projections/**", Viewer, Operator),
    ("/v1/apps/*/quota", Viewer, Operator),
    ("/v1/apps/*/releases/**", Viewer, Operator),
    ("/v1/apps/*/restart", Operator, Operator),
    ("/v1/apps/*/restored-sagas/*", Operator, Operator),
    ("/v1/apps/*/rollback", Operator, Operator),
    ("/v1/apps/*/sagas/**", Viewer, Operator),
    ("/v1/apps/*/secrets/**", Viewer, Operator),
    ("/v1/apps/*/services/**", Operator, Operator),
    ("/v1/apps/*/streams/**", Viewer, Operator),
    ("/v1/apps/*/subscriptions/**", Viewer, Operator),
    ("/v1/apps/*/timers", Viewer, Operator),
    ("/v1/apps/*/tx", Operator, Operator),
    ("/v1/apps/*/volumes", Operator, Operator),
    ("/v1/apps/*/watch", Viewer, Operator),
    ("/v1/blobs/**", Operator, Operator),
    ("/v1/certificates/**", Viewer, Operator),
    ("/v1/checkup", Viewer, Admin),
    ("/v1/development-ca", Operator, Operator),
    ("/v1/data", Viewer, Admin),
    ("/v1/data/**", Operator, Operator),
    ("/v1/digests", Viewer, Admin),
    ("/v1/health", Viewer, Admin),
    ("/v1/login", Viewer, Admin),
    ("/v1/logs", Viewer, Admin),
    ("/v1/members", Viewer, Admin),
    ("/v1/mesh-ca", Viewer, Admin),
    ("/v1/metrics", Viewer, Admin),
    ("/v1/nodes", Viewer, Admin),
    ("/v1/nodes/*", Viewer, Admin),
    ("/v1/plan", Operator, Operator),
    ("/v1/prometheus/targets", Viewer, Admin),
    ("/v1/routes/explain", Viewer, Viewer),
    ("/v1/services", Viewer, Admin),
    ("/v1/status", Viewer, Admin),
    ("/v1/timeline", Viewer, Admin),
    ("/v1/traces/**", Viewer, Admin),
    ("/v1/usage", Viewer, Admin),
    ("/v1/version", Viewer, Admin),
    ("/v1/view/checks", Viewer, Admin),
    ("/v1/view/console", Viewer, Operator),
    ("/v1/view/exec/*", Operator, Operator),
    ("/v1/view/logs", Viewer, Viewer),
    ("/v1/view/pods", Viewer, Admin),
    ("/v1/view/variables/*", Operator, Operator),
    ("/v1/volumes", Viewer, Admin),
];

/// Checks a request. `path` is not decoded or normalized, and the router matches the same text.
pub(crate) fn check(caller: &Caller, method: &Method, path: &str) -> Result<(), Problem> {
    let is_for_nodes = matches("/v1/worker/**", path);
    let detail = match caller {
        _ if matches("/v1/join/**", path) => return Ok(()),
        Caller::Anonymous => {
            let detail = "send an access token as `Authorization: Bearer <token>`";
            return Err(Problem::new(ProblemKind::Unauthorized, detail));
        }
        Caller::Node(node) if node.is_server() || is_for_nodes => return Ok(()),
        Caller::Node(_) => format!("a worker may not call {path}"),
        Caller::User { .. } if is_for_nodes || matches("/v1/local/**", path) => {
            format!("only nodes may call {path}")
        }
        Caller::User { name, role } => match required_role(method, path) {
            required if *role >= required => return Ok(()),
            required => format!(
                "{name} has the role {}, but {method} {path} needs the role {}",
                role.as_str(),
                required.as_str()
            ),
        },
    };
    Err(Problem::new(ProblemKind::Forbidden, detail))
}

/// Returns whether the response may contain services' `env` tables.
pub(crate) fn returns_manifest(path: &str) -> bool {
    matches("/v1/apps/*/manifest", path) || matches("/v1/apps/*/releases/**", path)
}

fn required_role(method: &Method, path: &str) -> UserRole {
    let entry = ROLES.iter().find(|(pattern, ..)| matches(pattern, path));
    entry.map_or(Admin, |&(_, read, write)| if method == Method::GET { read } else { write })
}

fn matches(pattern: &str, path: &str) -> bool {
    let mut segments = path.split('/');
    for expected in pattern.split('/') {
        if expected == "**" {
            return true;
        }
        if !segments.next().is_some_and(|segment| expected == "*" || expected == segment) {
            return false;
        }
    }
    segments.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn role_depends_on_method_and_whole_segments() {
        for (method, path, expected) in [
            (Method::GET, "/v1/apps/shop", Viewer),
            (Method::DELETE, "/v1/apps/shop", Operator),
            (Method::GET, "/v1/apps/shop/events", Viewer),
            (Method::GET, "/v1/apps/shop/events/7/answer", Viewer),
            (Method::GET, "/v1/apps/logs/environment", Operator),
            (Method::GET, "/v1/apps/shop/unlisted", Admin),
            (Method::GET, "/v1/version-2", Admin),
            (Method::GET, "/v1/snapshot", Admin),
            (Method::POST, "/v1/members", Admin),
            (Method::GET, "/v1/mesh-ca", Viewer),
            (Method::POST, "/v1/mesh-ca", Admin),
        ] {
            assert_eq!(required_role(&method, path), expected, "{method} {path}");
        }
    }
}
