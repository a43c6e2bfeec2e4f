//! The protocol state of one ADS stream.
//!
//! Each type has at most one unacknowledged response. Changes are ordered so that no route names a
//! missing cluster: new clusters and their endpoints, then routes, then the removal of old
//! clusters. A rejected version is not sent again.

mod staging;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use crate::bootstrap::PORT_KEY;
use crate::proto::{ClientNode, DiscoveryRequest, DiscoveryResponse};
use crate::resource::{XdsResources, XdsType, version};
use crate::translate::Translation;
use crate::{XdsClient, XdsClientKind, XdsRejection};

/// The longest text from a client that is kept, in characters.
const TEXT_LEN_MAX: usize = 1000;

pub(crate) struct AdsStream {
    id: String,
    user_agent: String,
    pub(crate) kind: XdsClientKind,
    /// The port of Envoy's listener.
    port: Option<u16>,
    subscriptions: BTreeMap<XdsType, XdsSubscription>,
    last_nonce: u64,
}

#[derive(Default)]
struct XdsSubscription {
    is_wildcard: bool,
    names: BTreeSet<String>,
    /// Whether the client needs a response even if the content is unchanged.
    is_due: bool,
    /// The nonce of the unacknowledged response.
    pending: Option<String>,
    sent: XdsResources,
    accepted: Option<XdsResources>,
    rejection: Option<XdsRejection>,
}

impl AdsStream {
    /// Creates the state for the node that a stream's first request names.
    pub(crate) fn new(node: &ClientNode) -> Self {
        let mut fields = node.metadata.iter().flat_map(|metadata| &metadata.fields);
        let port = fields.find(|it| it.key == PORT_KEY).and_then(|it| it.value.as_ref());
        let is_envoy = node.user_agent_name == "envoy";
        Self {
            id: one_line(&node.id),
            user_agent: one_line(&node.user_agent_name),
            kind: if is_envoy { XdsClientKind::Envoy } else { XdsClientKind::Grpc },
            port: port.and_then(|it| it.number_value.to_string().parse().ok()),
            subscriptions: BTreeMap::new(),
            last_nonce: 0,
        }
    }

    /// Applies a request, and returns the rejection that it carries. Ignores unknown types.
    pub(crate) fn receive(&mut self, request: DiscoveryRequest) -> Option<XdsRejection> {
        let of_type = XdsType::parse(&request.type_url)?;
        let mut names = BTreeSet::from_iter(request.resource_names);
        let has_wildcard = matches!(of_type, XdsType::Cds | XdsType::Lds);
        let subscription = self.subscriptions.entry(of_type).or_insert_with(|| XdsSubscription {
            is_wildcard: has_wildcard,
            is_due: true,
            ..XdsSubscription::default()
        });
        // An empty list means all resources only until the client has named one.
        let is_wildcard =
            has_wildcard && (names.remove("*") || names.is_empty() && subscription.is_wildcard);
        for added in names.difference(&subscription.names) {
            // The client has forgotten what it got during an earlier subscription.
            subscription.sent.remove(added);
            subscription.accepted.as_mut().and_then(|accepted| accepted.remove(added));
            subscription.is_due = true;
        }
        (subscription.names, subscription.is_wildcard) = (names, is_wildcard);
        subscription.pending.take_if(|nonce| *nonce == request.response_nonce)?;
        subscription.rejection = request.error_detail.map(|error| XdsRejection {
            resources: of_type.label().to_owned(),
            version: version(&subscription.sent),
            reason: one_line(&error.message),
        });
        if subscription.rejection.is_none() {
            subscription.accepted = Some(subscription.sent.clone());
        }
        subscription.rejection.clone()
    }

    /// Returns the next response that brings the client closer to `translation`.
    pub(crate) fn next_response(&mut self, translation: &Translation) -> Option<DiscoveryResponse> {
        XdsType::ALL.into_iter().find_map(|of_type| self.respond(of_type, translation))
    }

    fn respond(
        &mut self,
        of_type: XdsType,
        translation: &Translation,
    ) -> Option<DiscoveryResponse> {
        let subscription = self.subscriptions.get(&of_type)?;
        let is_upstream = matches!(of_type, XdsType::Cds | XdsType::Eds);
        let is_blocked = self.is_pending(of_type)
            || !is_upstream && (self.is_pending(XdsType::Cds) || self.is_pending(XdsType::Eds));
        if is_blocked || !subscription.is_wildcard && subscription.names.is_empty() {
            return None;
        }
        let mut resources = self.desired(of_type, translation);
        if is_upstream {
            // A client that names a cluster may still route to it, and drops the name afterwards.
            let is_in_use = |name: &String| match subscription.is_wildcard {
                true => !self.has_current_routes(translation),
                false => subscription.names.contains(name),
            };
            for (name, resource) in &subscription.sent {
                if !resources.contains_key(name) && is_in_use(name) {
                    resources.insert(name.clone(), resource.clone());
                }
            }
        }
        if of_type == XdsType::Rds && self.user_agent == "gRPC Go" {
            self.stage_routes(&mut resources);
        }
        let version_info = version(&resources);
        if !subscription.is_due && version_info == version(&subscription.sent) {
            return None;
        }
        self.last_nonce += 1;
        let response = DiscoveryResponse {
            version_info,
            resources: resources.values().map(|resource| resource.body.clone()).collect(),
            type_url: of_type.type_url(),
            nonce: self.last_nonce.to_string(),
        };
        let subscription = self.subscriptions.get_mut(&of_type)?;
        (subscription.sent, subscription.is_due) = (resources, false);
        subscription.pending = Some(response.nonce.clone());
        // Envoy uses a changed cluster only after new endpoints, which it does not request.
        if of_type == XdsType::Cds
            && self.kind == XdsClientKind::Envoy
            && let Some(endpoints) = self.subscriptions.get_mut(&XdsType::Eds)
        {
            endpoints.is_due = true;
        }
        Some(response)
    }

    fn desired(&self, of_type: XdsType, translation: &Translation) -> XdsResources {
        let subscription = &self.subscriptions[&of_type];
        let named = subscription.names.iter();
        let named = named.filter_map(|name| Some((name.clone(), translation.get(of_type, name)?)));
        let all = subscription.is_wildcard.then(|| translation.all(of_type, self.port));
        all.into_iter().flatten().chain(named).collect()
    }

    fn stage_routes(&self, routes: &mut XdsResources) {
        // After a rejection, the client might never accept the new clusters.
        if self.subscriptions.values().any(|it| it.rejection.is_some()) {
            return;
        }
        let has_cluster = |name: &String| {
            self.subscriptions.get(&XdsType::Eds).is_some_and(|it| {
                it.names.contains(name) && it.accepted.iter().any(|all| all.contains_key(name))
            })
        };
        for (name, desired) in routes {
            if let Some(sent) = self.subscriptions[&XdsType::Rds].sent.get(name) {
                *desired = staging::next_routes(sent, desired, has_cluster);
            }
        }
    }

    fn is_pending(&self, of_type: XdsType) -> bool {
        self.subscriptions.get(&of_type).is_some_and(|it| it.pending.is_some())
    }

    fn has_current_routes(&self, translation: &Translation) -> bool {
        self.subscriptions.get(&XdsType::Rds).is_none_or(|routes| {
            routes.pending.is_none()
                && routes.rejection.is_none()
                && version(&routes.sent) == version(&self.desired(XdsType::Rds, translation))
        })
    }

    /// Returns the instances to which the client may send requests.
    pub(crate) fn instances(&self) -> impl Iterator<Item = SocketAddr> {
        self.subscriptions.get(&XdsType::Eds).into_iter().flat_map(|endpoints| {
            let known = endpoints.accepted.iter().flatten().chain(&endpoints.sent);
            let known = known.filter(|(name, _)| endpoints.names.contains(*name));
            known.flat_map(|(_, resource)| resource.instances.iter().copied())
        })
    }

    pub(crate) fn status(&self) -> XdsClient {
        let targets = |only_unknown: bool| {
            let listeners = self.subscriptions.get(&XdsType::Lds).into_iter();
            let names = listeners.flat_map(|it| {
                let is_unknown = move |name: &String| !it.is_due && !it.sent.contains_key(name);
                it.names.iter().filter(move |name| !only_unknown || is_unknown(name))
            });
            names.map(|name| one_line(name)).collect()
        };
        let versions = self.subscriptions.iter().filter_map(|(of_type, subscription)| {
            Some((of_type.label().to_owned(), version(subscription.accepted.as_ref()?)))
        });
        XdsClient {
            id: self.id.clone(),
            kind: self.kind,
            user_agent: self.user_agent.clone(),
            targets: targets(false),
            unknown_targets: targets(true),
            versions: versions.collect(),
            is_updating: XdsType::ALL.into_iter().any(|of_type| self.is_pending(of_type)),
            rejected: self.subscriptions.values().filter_map(|it| it.rejection.clone()).collect(),
        }
    }
}

/// Makes a client's text safe for logs and terminals.
fn one_line(text: &str) -> String {
    let characters = text.trim().chars().take(TEXT_LEN_MAX);
    characters.map(|character| if character.is_control() { ' ' } else { character }).collect()
}

#[cfg(test)]
mod tests;
