//! Notes the changes of routes that leave a service more open than the user may expect.

use std::path::Path;

use synod_spec::{App, Route, RouteConditions};

/// Returns a note for each opening that `old` did not have.
pub(super) fn notes(old: Option<&App>, new: &App) -> Vec<String> {
    if old.is_some_and(|old| old.routes == new.routes) {
        return Vec::new();
    }
    let known = old.map(open_siblings).unwrap_or_default();
    let lifted = old.into_iter().flat_map(restricted_routes).filter_map(|old| lifted(old, new));
    lifted.chain(open_siblings(new).into_iter().filter(|note| !known.contains(note))).collect()
}

/// Describes the restriction that the requests of `old` lose in `app`, if any.
fn lifted(old: &Route, app: &App) -> Option<String> {
    let new = app.routes.get(&old.name).or_else(|| {
        let covering = app.routes.values().filter(|new| {
            new.host == old.host
                && Path::new(&old.path).starts_with(&new.path)
                && [&old.conditions, &RouteConditions::default()].contains(&&new.conditions)
                && share_target(old, new)
        });
        covering.max_by_key(|new| (new.path.len(), new.conditions == old.conditions))
    })?;
    let key = restrictions(old).find(|key| restrictions(new).all(|kept| kept != *key))?;
    Some(format!("the requests of route {} are no longer checked by `{key}`", old.name))
}

/// Describes the open routes that lead to the whole path of a restricted one, such as a canary.
fn open_siblings(app: &App) -> Vec<String> {
    let restricted: Vec<_> = restricted_routes(app).collect();
    let describe = |open: &Route| {
        let other = restricted.iter().find(|other| {
            let is_same_path =
                other.path == open.path && other.conditions == RouteConditions::default();
            (open.is_tcp() || is_same_path) && share_target(open, other)
        })?;
        let key = restrictions(other).next()?;
        Some(format!(
            "route {} reaches the service of route {} without its `{key}`; restrict both unless \
             that is intended",
            open.name, other.name
        ))
    };
    let gateway_routes = app.routes.values().filter(|route| route.attached_to.is_none());
    let open = gateway_routes.filter(|route| restrictions(route).next().is_none());
    open.filter_map(describe).collect()
}

fn restricted_routes(app: &App) -> impl Iterator<Item = &Route> {
    app.routes.values().filter(|route| restrictions(route).next().is_some())
}

fn restrictions(Route { policies, .. }: &Route) -> impl Iterator<Item = &'static str> {
    let keys = [("auth", policies.auth.is_some()), ("allow", !policies.allow.is_empty())];
    keys.into_iter().filter_map(|(key, is_set)| is_set.then_some(key))
}

fn share_target(a: &Route, b: &Route) -> bool {
    a.to.iter().any(|a| b.to.iter().any(|b| a.service == b.service && a.port == b.port))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn app(routes: &str) -> App {
        let routes = routes.replace("AUTH", "auth.forward.to = 'w:/'").replace('}', ", to = 'w' }");
        let text =
            format!("app = 'a'\n[service.w]\nrun = 'x'\nports.http = 'auto'\n[route]\n{routes}");
        synod_manifest::parse(&text, "/app.toml".as_ref(), &Default::default()).unwrap()
    }

    #[test]
    fn new_openings_are_noted() {
        let (lifted, sibling) = (Some("route a are no longer"), Some("route b reaches"));
        for (old, new, expected) in [
            ("a = { AUTH }", "a.to = 'w'", lifted),
            ("a = { AUTH }", "b = { AUTH }", None),
            ("a = { AUTH }", "", None),
            ("a = { path = '/admin', AUTH }\nb.to = 'w'", "b.to = 'w'", lifted),
            ("", "a = { AUTH }\nb = { headers.x-beta = '1' }", sibling),
            ("", "a = { AUTH }\nb = { path = '/login' }", None),
            ("", "a = { methods = ['POST'], AUTH }\nb.to = 'w'", None),
            ("", "a = { AUTH }\nb = { tcp = 5000 }", sibling),
            ("a = { AUTH }\nb = { tcp = 5000 }", "a = { AUTH }\nb = { tcp = 5001 }", None),
        ] {
            let notes = notes(Some(&app(old)), &app(new)).concat();
            assert!(expected.map_or(notes.is_empty(), |it| notes.contains(it)), "{new}: {notes}");
        }
    }
}
