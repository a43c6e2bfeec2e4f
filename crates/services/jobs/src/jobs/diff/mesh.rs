//! Compares an app's mesh settings, including the rules that its manifest implies.

use std::collections::BTreeSet;

use synod_mesh::{
    IdentityKind, MeshIdentity, RetiredRule, TargetRules, effective_rules, retire_rules,
};
use synod_spec::{AllowRule, App, Kind, MeshMode, Protocol};

use crate::mirror::MirroredApp;
use crate::plan::{ApplyPlan, PlanChange, PlanRow, PlanTarget};

/// Returns the record's retired rules after `new` is applied.
pub(super) fn retired_rules(state: &MirroredApp, new: &App) -> Vec<RetiredRule> {
    let Some(old) = state.record.as_ref().map(|record| &record.value) else { return Vec::new() };
    if old.app == *new {
        return old.retired_rules.clone();
    }
    retire_rules(&old.app, new, &old.retired_rules, |service| {
        let instances = state.instances.values().filter(|it| it.value.service == service);
        Vec::from_iter(BTreeSet::from_iter(instances.map(|it| it.value.version.clone())))
    })
}

/// Adds a row for the settings that differ, and a note with the content of each.
pub(super) fn add_changes(plan: &mut ApplyPlan, old: &App, new: &App) {
    let mode = |app: &App| app.mesh.as_ref().map(|mesh| mesh.mode);
    let mut changes = Vec::new();
    if mode(old) != mode(new) {
        changes.push(("mesh".to_owned(), describe_switch(mode(old), mode(new)).to_owned()));
    }
    if let (Some(old_mesh), Some(new_mesh)) = (&old.mesh, &new.mesh) {
        let mut old_rules = effective_rules(old);
        for (target, rules) in effective_rules(new) {
            changes.extend(compare_rules(&target, old_rules.remove(&target), &rules));
        }
        for name in new.services.keys() {
            let (old, new) = (old_mesh.egress.get(name), new_mesh.egress.get(name));
            let text = match (old, new) {
                _ if old == new => continue,
                (_, None) => "every remote host".to_owned(),
                (None, Some(new)) => format!("only [{}]", quote(new)),
                (Some(old), Some(new)) => describe_edit(old, new),
            };
            changes.push((format!("service.{name}.egress"), text));
        }
    }
    if !changes.is_empty() {
        plan.notes.extend(changes.iter().map(|(field, text)| format!("{field}: {text}")));
        let fields = changes.into_iter().map(|(field, _)| field).collect();
        let change = PlanChange::Update { fields, restarts: false };
        plan.events.push(PlanRow { target: PlanTarget::App, name: new.name.clone(), change });
    }
}

/// Returns a note on the services whose URLs deny a browser or `curl`.
pub(super) fn closed_urls_note(app: &App) -> Option<String> {
    app.mesh.as_ref().filter(|mesh| mesh.mode == MeshMode::Enforce)?;
    let rules = effective_rules(app);
    let closed = app.services.values().filter(|service| {
        let port = service.ports.iter().find(|port| port.protocol != Protocol::Tcp);
        port.filter(|_| service.kind == Kind::Service).is_some_and(|port| {
            let admits_node = |rule: &AllowRule| {
                rule.caller.starts_with("node.") && rule.port.iter().all(|it| *it == port.name)
            };
            !rules.get(&service.name).is_some_and(|it| it.rules.iter().any(admits_node))
        })
    });
    let names = Vec::from_iter(closed.map(|service| service.name.as_str()));
    (!names.is_empty()).then(|| {
        format!(
            "the mesh denies calls from outside it to the URLs of {}; use a route, or list \
             \"node.*\" in [allow]",
            names.join(", ")
        )
    })
}

/// Returns a note on each route, saga and subscription that `[allow]` keeps from its own target.
pub(super) fn lockout_notes(app: &App) -> Vec<String> {
    let Some(mesh) = app.mesh.as_ref().filter(|mesh| !mesh.allow.is_empty()) else {
        return Vec::new();
    };
    let mut notes = Vec::new();
    for (target, derived) in effective_rules(&App { mesh: None, ..app.clone() }) {
        let Some(listed) = mesh.allow.get(&target) else { continue };
        let is_locked_out = |rule: &&AllowRule| {
            MeshIdentity::parse(&format!("{}/{}", app.name, rule.caller)).is_some_and(|caller| {
                caller.kind() != IdentityKind::Service
                    && !listed.iter().any(|rule| caller.matches(&app.name, &rule.caller))
            })
        };
        let callers = derived.rules.iter().filter(is_locked_out).map(|rule| &rule.caller);
        notes.extend(
            callers.map(|it| format!("allow.{target} does not list {it}, which calls {target}")),
        );
    }
    notes.dedup();
    notes
}

fn describe_switch(old: Option<MeshMode>, new: Option<MeshMode>) -> &'static str {
    match (old, new) {
        (_, None) => "off, so no rule applies any more",
        (_, Some(MeshMode::Audit)) => "calls that no rule allows are reported, and go through",
        (Some(_), Some(MeshMode::Enforce)) => "calls that no rule allows are denied",
        (None, Some(MeshMode::Enforce)) => {
            "running instances have no identity, so their calls are denied until they are replaced; \
             to avoid that, apply mesh = \"audit\" first"
        }
    }
}

/// Returns the field and its change. The derived rule of a new target is no change.
fn compare_rules(
    target: &str,
    old: Option<TargetRules>,
    new: &TargetRules,
) -> Option<(String, String)> {
    let old = old.or_else(|| (!new.is_derived).then(TargetRules::default))?;
    let field = match old.is_derived && new.is_derived {
        true => format!("the derived rule of {target}"),
        false => format!("allow.{target}"),
    };
    (old != *new).then(|| (field, describe_edit(&old.rules, &new.rules)))
}

fn describe_edit<T: PartialEq + ToString>(old: &[T], new: &[T]) -> String {
    let parts = [("adds", new, old), ("removes", old, new)].map(|(verb, list, other)| {
        let only = quote(list.iter().filter(|rule| !other.contains(rule)));
        (!only.is_empty()).then(|| format!("{verb} {only}"))
    });
    let text = Vec::from_iter(parts.into_iter().flatten()).join("; ");
    if text.is_empty() { "allows the same calls".to_owned() } else { text }
}

fn quote<'a, T: ToString + 'a>(rules: impl IntoIterator<Item = &'a T>) -> String {
    Vec::from_iter(rules.into_iter().map(|rule| format!("{:?}", rule.to_string()))).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn app(lines: &str) -> App {
        let lines = lines.replace("ON", "mesh = true").replace("; ", "\n");
        let text = format!(
            "app = 'a'\nservice.web.run = 'x'\nservice.db = {{ run = 'x', ports.http = 80 }}\n{lines}"
        );
        synod_manifest::parse(&text, "/app.toml".as_ref(), &Default::default()).unwrap()
    }

    #[test]
    fn describes_each_kind_of_change() {
        let egress = "ON; service.web.egress = ['a.org']";
        for (old, new, expected) in [
            ("ON", "ON", "nothing to change"),
            ("", "service.web.needs = ['db']", "nothing to change"),
            ("ON", "ON; service.new.run = 'x'", "nothing to change"),
            ("", "ON", "apply mesh = \"audit\" first"),
            ("mesh = 'audit'", "ON", "update app a: mesh changed\n  mesh: calls that no rule"),
            ("ON", "", "mesh: off"),
            ("ON", "ON; service.web.needs = ['db']", "the derived rule of db: adds \"web\""),
            ("ON", "ON; allow.db = ['web']", "allow.db: adds \"web\"; removes \"db\""),
            ("ON; allow.db = ['db']", "ON", "allow.db: allows the same calls"),
            ("ON", egress, "service.web.egress: only [\"a.org\"]"),
            (egress, "ON; service.web.egress = []", "service.web.egress: removes \"a.org\""),
            (egress, "ON", "service.web.egress: every remote host"),
        ] {
            let mut plan = ApplyPlan::default();
            add_changes(&mut plan, &app(old), &app(new));
            assert!(plan.to_string().contains(expected), "{old} to {new}: {plan}");
        }
    }

    #[test]
    fn notes_a_route_that_its_target_denies() {
        let notes = |rules| lockout_notes(&app(&format!("ON; route.site.to = 'db'; {rules}")));
        assert_eq!(
            notes("allow.db = ['web']"),
            ["allow.db does not list route.site, which calls db"]
        );
        assert!(notes("allow.db = ['route.* GET /']").is_empty() && notes("").is_empty());
    }

    #[test]
    fn notes_only_urls_that_are_denied() {
        assert!(closed_urls_note(&app("ON")).unwrap().contains("the URLs of db;"));
        for open in ["", "mesh = 'audit'", "ON; allow.db = ['node.*']"] {
            assert_eq!(closed_urls_note(&app(open)), None, "{open}");
        }
    }
}
