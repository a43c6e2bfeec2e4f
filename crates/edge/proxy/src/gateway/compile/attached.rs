//! Compiles the routes with `for`, which apply at the own addresses of a service's port.

use std::collections::BTreeMap;
use std::sync::Arc;

use synod_routing::{HostPattern, HttpRoute, RouteTimeout};
use synod_spec::{App, ROUTE_TIMEOUT};

use super::{ConfigCompiler, RejectedObject};

/// The attached routes of one app, by service and port.
#[derive(Default)]
pub(super) struct AttachedRoutes<'a>(BTreeMap<(&'a str, &'a str), Vec<HttpRoute>>);

impl AttachedRoutes<'_> {
    pub(super) fn of(&self, service: &str, port: &str) -> Vec<HttpRoute> {
        self.0.get(&(service, port)).cloned().unwrap_or_default()
    }
}

impl ConfigCompiler<'_> {
    /// Compiles the attached routes of `app`, whose clusters must have been added.
    pub(super) fn compile_attached<'a>(&mut self, app: &'a App) -> AttachedRoutes<'a> {
        let mut attached = AttachedRoutes::default();
        for spec in app.routes.values() {
            let Some(to) = &spec.attached_to else { continue };
            let route = HttpRoute {
                host: HostPattern::Any,
                timeout: Some(match spec.timeout.is_zero() {
                    true => RouteTimeout::Upload(ROUTE_TIMEOUT),
                    false => RouteTimeout::Total(spec.timeout),
                }),
                // Each node applies the whole of a rate limit to its own callers.
                spec: Arc::new(spec.clone()),
                ..self.compile_route(&app.name, spec)
            };
            let error = self.cluster(&app.name, &to.service, &to.port, spec).err();
            if let Some(reason) = error.or_else(|| route.unavailable.clone()) {
                let object = format!("route {}", route.full_name());
                self.rejected.push(RejectedObject { object, reason });
                if !route.is_protected() {
                    continue;
                }
            }
            attached.0.entry((&to.service, &to.port)).or_default().push(route);
        }
        attached
    }
}
