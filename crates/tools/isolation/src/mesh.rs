//! Lets a test's command and a rehearsal's proxies, which are outside the mesh, call a meshed app.

use synod_mesh::effective_rules;
use synod_spec::{AllowRule, App, MeshMode};

/// Adds `node.*` to the rules of every service. Returns a note for the user, if that matters.
pub fn admit_test_command(app: &mut App) -> Option<&'static str> {
    let mut rules = effective_rules(app);
    let mesh = app.mesh.as_mut().filter(|mesh| mesh.mode == MeshMode::Enforce)?;
    let node = AllowRule { caller: "node.*".to_owned(), ..AllowRule::default() };
    for name in app.services.keys() {
        let mut rules = rules.remove(name).unwrap_or_default().rules;
        rules.extend((!rules.contains(&node)).then(|| node.clone()));
        mesh.allow.insert(name.clone(), rules);
    }
    Some("note: the test adds \"node.*\" to every service's mesh rules; all other rules apply")
}

/// Turns off the enforcement of the rules. Returns a note for the user, if the app is meshed.
pub fn admit_fault_proxies(app: &mut App) -> Option<&'static str> {
    app.mesh.as_mut()?.mode = MeshMode::Audit;
    Some(
        "note: calls pass through fault proxies and lose their callers' identities, so the copy runs \
         with mesh = \"audit\"; `synod test` checks the rules",
    )
}
