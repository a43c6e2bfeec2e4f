//! Translates the callers and ports of an app's rules to Pods and port numbers.

use std::collections::{BTreeMap, BTreeSet};

use synod_mesh::{IdentityKind, TargetRules, effective_rules};
use synod_spec::{AllowRule, Port, Protocol, Resilience, Service};

use super::MeshRenderer;
use crate::names;
use crate::render::RenderMode;
use crate::shape::service_account;

/// The Pods that make a caller's calls.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Caller {
    /// Every client, because Kubernetes has no identity for processes outside the mesh.
    Anyone,
    /// All services of another app, which only a label can select.
    App(String),
    Gateways,
    Servers,
    Service {
        app: String,
        name: String,
    },
}

impl Caller {
    pub(super) fn service_account(&self) -> Option<String> {
        match self {
            Self::Anyone | Self::App(_) => None,
            Self::Gateways => Some(names::GATEWAYS.to_owned()),
            Self::Servers => Some(names::SERVERS.to_owned()),
            Self::Service { app, name } => Some(service_account(app, name)),
        }
    }
}

/// The calls that a rule covers.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CallScope {
    /// `None` means all ports. A scope with a path has a port.
    pub(super) port: Option<u16>,
    pub(super) methods: Vec<String>,
    pub(super) path: Option<String>,
}

pub(super) struct MeshTarget<'a> {
    pub(super) service: &'a Service,
    /// No set is empty, because all providers read an empty list of callers as every caller.
    pub(super) grants: BTreeMap<CallScope, BTreeSet<Caller>>,
}

impl<'a> MeshRenderer<'a> {
    pub(super) fn targets(&mut self) -> Vec<MeshTarget<'a>> {
        let (app, mut targets) = (self.app, Vec::new());
        for (name, rules) in effective_rules(app) {
            match app.services.get(&name) {
                Some(service) if service.image().is_some() => {
                    targets.push(self.target(service, &rules));
                }
                None if !rules.is_derived => self.refuse(
                    format!("allow.{name}"),
                    "a gateway cannot identify the calling Pod; protect the route with `auth`",
                ),
                _ => {}
            }
        }
        // An export lists these routes with the other routes.
        let routes = app.routes.values().filter(|route| route.attached_to.is_some());
        if self.mode == RenderMode::Managed {
            let remedy = "its calls would pass a gateway, which hides their caller from the mesh; \
                remove the route, or use a route of the cluster's mesh";
            routes.for_each(|route| self.refuse(format!("route.{}.for", route.name), remedy));
        }
        targets
    }

    fn target(&mut self, service: &'a Service, rules: &TargetRules) -> MeshTarget<'a> {
        let mut grants = BTreeMap::<_, BTreeSet<_>>::new();
        for rule in &rules.rules {
            let mut ports = service.ports.iter().filter(|port| covers(rule, port));
            // A loopback `publish` opens nothing on Kubernetes.
            let is_public = |port: &Port| port.publish.iter().any(|it| it.ip().is_unspecified());
            if rules.is_derived && rule.caller == "node.*" && !ports.any(is_public) {
                continue;
            }
            match self.callers(rule).and_then(|callers| Ok((callers, self.scopes(service, rule)?)))
            {
                Ok((callers, _)) if callers.is_empty() => {}
                Ok((callers, scopes)) => {
                    self.check_policies(service, rule, &callers);
                    for scope in scopes {
                        grants.entry(scope).or_default().extend(callers.iter().cloned());
                    }
                }
                Err(remedy) => {
                    self.refuse(format!("allow.{}", service.name), format!("\"{rule}\": {remedy}"));
                }
            }
        }
        MeshTarget { service, grants }
    }

    fn callers(&self, rule: &AllowRule) -> Result<Vec<Caller>, &'static str> {
        let own_app = &*self.app.name;
        let (app, local) = rule.caller.split_once('/').unwrap_or((own_app, &rule.caller));
        let service = |name: &str| Caller::Service { app: app.to_owned(), name: name.to_owned() };
        let caller = match IdentityKind::split(local).ok_or("this is not a caller")? {
            (IdentityKind::Node, "*") => Caller::Anyone,
            (IdentityKind::Node, _) => {
                return Err("Kubernetes' nodes have no identity; write node.* for every client");
            }
            (IdentityKind::Service, "*") if app == own_app => {
                return Ok(self.app.services.keys().map(|name| service(name)).collect());
            }
            (IdentityKind::Service, "*") if self.provider.has_sidecars() => {
                return Err("the mesh has no wildcard for an app; name each of its services");
            }
            (IdentityKind::Service, "*") => Caller::App(app.to_owned()),
            (IdentityKind::Service, name) => service(name),
            (IdentityKind::Route, _) if self.mode == RenderMode::Export => {
                return Err("the export does not know your Gateway's Pods; add a policy for them");
            }
            (IdentityKind::Route, _) => Caller::Gateways,
            // An export lists its sagas and subscriptions as omitted.
            _ if self.mode == RenderMode::Export => return Ok(Vec::new()),
            (IdentityKind::Saga | IdentityKind::Subscription, _) => Caller::Servers,
        };
        Ok(vec![caller])
    }

    fn scopes(&self, service: &Service, rule: &AllowRule) -> Result<Vec<CallScope>, &'static str> {
        let scope =
            |port| CallScope { port, methods: rule.methods.clone(), path: rule.path.clone() };
        let declared = service.ports.iter().filter(|port| covers(rule, port));
        let declared = Vec::from_iter(declared.map(|port| scope(Some(service.static_port(port)))));
        let has_sidecars = self.provider.has_sidecars();
        match (&rule.port, &rule.path) {
            (_, Some(_)) if !has_sidecars => Err(
                "NetworkPolicies have no methods or paths; remove them, or use Istio or Linkerd",
            ),
            (None, None) => Ok(vec![scope(None)]),
            _ if !declared.is_empty() => Ok(declared),
            (port, _) => match port.as_ref().and_then(|number| number.parse().ok()) {
                Some(number) if !has_sidecars => Ok(vec![scope(Some(number))]),
                _ => Err("the mesh knows only declared ports; add the port to `ports`"),
            },
        }
    }

    /// Meshed services call each other directly, so no gateway applies the target's policies.
    fn check_policies(&mut self, service: &Service, rule: &AllowRule, callers: &[Caller]) {
        let is_other_service = |caller: &Caller| match caller {
            Caller::App(_) => true,
            Caller::Service { app, name } => *app != self.app.name || *name != service.name,
            Caller::Anyone | Caller::Gateways | Caller::Servers => false,
        };
        if self.mode == RenderMode::Managed
            && service.resilience != Resilience::default()
            && service.ports.iter().any(|port| port.protocol != Protocol::Tcp && covers(rule, port))
            && callers.iter().any(is_other_service)
        {
            let remedy = "retry, deadline, breaker and balance need a gateway, which hides the \
                calling service from the mesh; move them to the routes, or remove them";
            self.refuse(format!("service.{}", service.name), remedy);
        }
    }
}

fn covers(rule: &AllowRule, port: &Port) -> bool {
    rule.port.iter().all(|name| *name == port.name)
        && (rule.path.is_none() || port.protocol != Protocol::Tcp)
}
