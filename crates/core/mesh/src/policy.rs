//! Decides whether an app's rules allow a call.

use std::collections::BTreeMap;

use synod_routing::{as_forwarded, normalize};
use synod_spec::{AllowRule, App, EgressRule, MeshMode};

use crate::{MeshIdentity, OutsideHost, RetiredRule, TargetRules, effective_rules, egress};

/// The most rules that a denial quotes.
const QUOTED_MAX: usize = 8;

/// The rules of one meshed app.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppPolicy {
    app: String,
    mode: MeshMode,
    targets: BTreeMap<String, TargetRules>,
    egress: BTreeMap<String, Vec<EgressRule>>,
    /// The services whose `hosts` open the node's loopback ports.
    opens_host: Vec<String>,
}

/// A call to a service or route of the policy's app.
#[derive(Clone, Copy, Debug)]
pub struct MeshCall<'a> {
    pub caller: &'a MeshIdentity,
    /// `SERVICE` or `route.NAME`.
    pub target: &'a str,
    /// The name of a declared port, the number of an undeclared one, or empty for a route.
    pub port: &'a str,
    pub kind: CallKind<'a>,
}

#[derive(Clone, Copy, Debug)]
pub enum CallKind<'a> {
    /// A connection whose requests are each checked later.
    HttpConnection,
    /// The path has no query.
    Request {
        method: &'a str,
        path: &'a str,
    },
    TcpConnection,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    /// False in audit mode.
    pub is_enforced: bool,
    /// Names the rule that does not allow the call.
    pub reason: String,
}

impl AppPolicy {
    /// Returns `None` for an app outside the mesh.
    #[must_use]
    pub fn new(app: &App) -> Option<Self> {
        let mesh = app.mesh.as_ref()?;
        let opens_host = app.services.values().filter(|service| {
            service.container.iter().flat_map(|it| it.hosts.values()).any(|value| value == "host")
        });
        Some(Self {
            app: app.name.clone(),
            mode: mesh.mode,
            targets: effective_rules(app),
            egress: mesh.egress.clone(),
            opens_host: opens_host.map(|service| service.name.clone()).collect(),
        })
    }

    /// Applies `retired` too, unless `[allow]` lists its target.
    pub fn add(&mut self, retired: &RetiredRule) {
        let derived = || TargetRules { is_derived: true, rules: Vec::new() };
        let target = self.targets.entry(retired.target.clone()).or_insert_with(derived);
        if target.is_derived && !target.rules.contains(&retired.rule) {
            target.rules.push(retired.rule.clone());
        }
    }

    /// # Errors
    /// Fails if no rule allows the call, also in audit mode.
    pub fn check(&self, call: &MeshCall<'_>) -> Result<(), Denial> {
        let target = self.targets.get(call.target);
        let rules = target.map_or(&[][..], |target| &target.rules);
        if rules.iter().any(|rule| self.allows(rule, call)) {
            return Ok(());
        }
        Err(self.deny(match target {
            Some(target) if !target.is_derived => {
                format!("[allow] has {} = {}", call.target, quote(rules))
            }
            _ => format!("the derived rule of {} is {}", call.target, quote(rules)),
        }))
    }

    /// # Errors
    /// Fails if `service` may not connect to `host`, also in audit mode.
    pub fn check_egress(&self, service: &str, host: &OutsideHost<'_>) -> Result<(), Denial> {
        let opens_host = self.opens_host.iter().any(|name| name == service);
        let rules = self.egress.get(service).map(Vec::as_slice);
        if egress::allows(rules, opens_host, host) {
            return Ok(());
        }
        Err(self.deny(match rules {
            Some(rules) => format!("[service.{service}] has egress = {}", quote(rules)),
            None => format!("[service.{service}] has no `egress` that opens a node's own ports"),
        }))
    }

    fn allows(&self, rule: &AllowRule, call: &MeshCall<'_>) -> bool {
        call.caller.matches(&self.app, &rule.caller)
            && rule.port.iter().all(|port| port == call.port)
            && match (&rule.path, call.kind) {
                (None, _) | (Some(_), CallKind::HttpConnection) => true,
                (Some(_), CallKind::TcpConnection) => false,
                (Some(pattern), CallKind::Request { method, path }) => {
                    (rule.methods.is_empty() || rule.methods.iter().any(|it| it == method))
                        && matches_path(pattern, path)
                }
            }
    }

    fn deny(&self, reason: String) -> Denial {
        Denial { is_enforced: self.mode == MeshMode::Enforce, reason }
    }
}

/// Matches only a path that servers agree on: one with dot segments may mean another resource to
/// the service than to the rule, and an escaped slash may be one segment or two.
fn matches_path(pattern: &str, path: &str) -> bool {
    let is_resolved = as_forwarded(path).is_ok_and(|forwarded| forwarded == path);
    let Some(path) = normalize(path).ok().filter(|_| is_resolved) else { return false };
    let mut segments = path.split('/');
    for expected in pattern.split('/') {
        match (expected, segments.next()) {
            ("**", _) => return true,
            ("*", Some(it)) if !it.is_empty() && !it.starts_with(';') && !it.contains("%2F") => {}
            (_, Some(segment)) if segment == expected => {}
            _ => return false,
        }
    }
    segments.next().is_none()
}

fn quote(rules: &[impl ToString]) -> String {
    let quoted = rules.iter().take(QUOTED_MAX).map(|rule| format!("{:?}", rule.to_string()));
    let rest = (rules.len() > QUOTED_MAX).then(|| "...".to_owned());
    format!("[{}]", Vec::from_iter(quoted.chain(rest)).join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(mode: &str) -> AppPolicy {
        let manifest = format!(
            r#"app = "shop"
            mesh = {mode}
            allow.pay = ["web POST,PUT /charges", "web :admin", "blog/api * /public/**"]
            service.pay = {{ run = "x", ports = {{ http = "auto", admin = "auto" }} }}
            service.web = {{ run = "x", ports = {{ http = "auto" }} }}"#
        );
        let app = synod_manifest::parse(&manifest, "/app.toml".as_ref(), &Default::default());
        AppPolicy::new(&app.unwrap()).unwrap()
    }

    #[test]
    fn allows_by_caller_port_method_and_path() {
        let request = |method, path| CallKind::Request { method, path };
        for (caller, port, kind, expected) in [
            ("shop/web", "http", request("POST", "/charges"), true),
            ("shop/web", "http", request("GET", "/charges"), false),
            ("shop/web", "http", request("POST", "/refunds"), false),
            ("shop/web", "http", CallKind::HttpConnection, true),
            ("shop/web", "9000", CallKind::TcpConnection, false),
            ("shop/web", "admin", request("GET", "/"), true),
            ("blog/web", "http", request("POST", "/charges"), false),
            ("blog/api", "http", request("DELETE", "/public/a"), true),
            ("shop/pay", "http", CallKind::HttpConnection, false),
            ("node.a", "http", CallKind::HttpConnection, false),
        ] {
            let caller = MeshIdentity::parse(caller).unwrap();
            let call = MeshCall { caller: &caller, target: "pay", port, kind };
            assert_eq!(policy("true").check(&call).is_ok(), expected, "{call:?}");
        }
    }

    #[test]
    fn denial_names_the_rule() {
        let caller = MeshIdentity::node("a");
        let check = |mode, target| {
            let kind = CallKind::HttpConnection;
            policy(mode).check(&MeshCall { caller: &caller, target, port: "http", kind })
        };
        let reason = "the derived rule of web is [\"web\"]".to_owned();
        assert_eq!(check("'audit'", "web"), Err(Denial { is_enforced: false, reason }));
        let denial = check("true", "pay").unwrap_err();
        assert!(denial.is_enforced && denial.reason.starts_with("[allow] has pay = [\"web POST,"));
    }

    #[test]
    fn ambiguous_paths_match_nothing() {
        for (pattern, path, expected) in [
            ("/a", "/a", true),
            ("/a", "/%61", true),
            ("/a", "/a/", false),
            ("/a", "/a/b", false),
            ("/a", "/A", false),
            ("/a", "/b/../a", false),
            ("/a", "//a", false),
            ("/", "/", true),
            ("/a/*", "/a/b", true),
            ("/a/*", "/a/", false),
            ("/a/*", "/a/;b", false),
            ("/a/*", "/a/b%2fc", false),
            ("/a/*", "/a/b\\c", false),
            ("/a/*/c", "/a/b/c", true),
            ("/a/**", "/a", true),
            ("/a/**", "/a/b/c", true),
            ("/a/**", "/ab", false),
            ("/a/**", "/a/%2e%2e/b", false),
            ("/a/**", "/a/..;/b", false),
            ("/a/**", "/a/..%2Fb", false),
            ("/**", "*", false),
        ] {
            assert_eq!(matches_path(pattern, path), expected, "{path} against {pattern}");
        }
    }
}
