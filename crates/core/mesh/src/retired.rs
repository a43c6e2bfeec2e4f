//! Keeps the derived rules of earlier manifests for the work that those manifests started.

use synod_spec::{AllowRule, App};

use crate::{IdentityKind, effective_rules};

/// The most rules that an app keeps for its routes, sagas and subscriptions.
const UNVERSIONED_MAX: usize = 256;

/// A derived rule that the current manifest no longer implies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetiredRule {
    /// `SERVICE` or `route.NAME`.
    pub target: String,
    pub rule: AllowRule,
    /// The version of the calling service that needs the rule. `None` for a route, saga or
    /// subscription, whose identity Synod uses only for calls that a manifest has named.
    pub version: Option<String>,
}

/// Returns the retired rules after `new` replaces `old`, newest first. `versions` returns the
/// versions of a service's instances.
#[must_use]
pub fn retire_rules(
    old: &App,
    new: &App,
    earlier: &[RetiredRule],
    versions: impl Fn(&str) -> Vec<String>,
) -> Vec<RetiredRule> {
    if new.mesh.is_none() {
        return Vec::new();
    }
    let derived = |app: &App| effective_rules(&App { mesh: None, ..app.clone() });
    let mut rules = Vec::new();
    for (target, of_target) in derived(old) {
        let was_listed = old.mesh.as_ref().is_some_and(|mesh| mesh.allow.contains_key(&target));
        for rule in of_target.rules {
            let retired =
                |version| RetiredRule { target: target.clone(), rule: rule.clone(), version };
            match IdentityKind::split(&rule.caller) {
                Some((IdentityKind::Service, name)) if !was_listed => {
                    rules.extend(versions(name).into_iter().map(Some).map(retired));
                }
                Some((IdentityKind::Node | IdentityKind::Service, _)) | None => {}
                Some(_) => rules.push(retired(None)),
            }
        }
    }
    let is_needed = |it: &&RetiredRule| {
        it.version.as_ref().is_none_or(|version| versions(&it.rule.caller).contains(version))
    };
    rules.extend(earlier.iter().filter(is_needed).cloned());
    let (current, mut unversioned) = (derived(new), 0);
    rules.retain(|it| {
        let is_current = current.get(&it.target).is_some_and(|now| now.rules.contains(&it.rule));
        unversioned += usize::from(!is_current && it.version.is_none());
        !is_current && (it.version.is_some() || unversioned <= UNVERSIONED_MAX)
    });
    rules
}

#[cfg(test)]
mod tests {
    use super::*;

    fn app(needs: &str, rest: &str) -> App {
        let manifest = format!(
            r#"app = "shop"
            mesh = true
            service.a = {{ run = "x", ports.http = "auto" }}
            service.b = {{ run = "x", ports.http = "auto" }}
            service.web = {{ run = "x", needs = [{needs:?}] }}
            {rest}"#
        );
        synod_manifest::parse(&manifest, "/app.toml".as_ref(), &Default::default()).unwrap()
    }

    fn show(rules: &[RetiredRule]) -> Vec<String> {
        let version = |it: &RetiredRule| it.version.clone().unwrap_or_default();
        rules.iter().map(|it| format!("{}: {} {}", it.target, it.rule, version(it))).collect()
    }

    #[test]
    fn keeps_a_rule_while_its_caller_may_use_it() {
        let running = |_: &str| vec!["v1".to_owned()];
        let (first, second) = (app("a", "route.site.to = 'a'"), app("b", "route.site.to = 'b'"));
        let retired = retire_rules(&first, &second, &[], running);
        assert_eq!(show(&retired), ["a: route.site :http ", "a: web v1"]);
        assert_eq!(retire_rules(&second, &second, &retired, running), retired);
        let replaced = retire_rules(&second, &second, &retired, |_| vec!["v2".to_owned()]);
        assert_eq!(show(&replaced), ["a: route.site :http "]);
        let rolled_back = retire_rules(&second, &first, &retired, running);
        assert_eq!(show(&rolled_back), ["b: route.site :http ", "b: web v1"]);
    }

    #[test]
    fn does_not_keep_a_rule_that_a_list_had_replaced() {
        let running = |_: &str| vec!["v1".to_owned()];
        assert_eq!(retire_rules(&app("a", "allow.a = []"), &app("b", ""), &[], running), []);
    }
}
