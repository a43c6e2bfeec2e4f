//! The admin REST API: apps, services, logs and the daemon itself.
//!
//! A front: it decodes, asks the services below, and encodes; it decides nothing. The same routes
//! are served on a unix socket, where the file's mode says who may connect, and, if wanted, on a
//! loopback TCP port, where a token does. Both check `Host` and `Origin`, so that no page in a
//! browser can make its way in by a name that resolves to this machine.
//!
//! Answers are JSON. Streams are newline-delimited JSON, one value a line; one that ends cleanly
//! has told everything, one that is cut off has not. Blocking queries take the `index` of the last
//! answer (header `X-Synod-Index`) and answer once it is out of date, or after `wait`. Errors are
//! problem documents of RFC 9457 with a stable `code`.
//!
//! | request | answer |
//! |---|---|
//! | `GET /v1/health` | [`Health`], and a list of [`Rejected`] |
//! | `GET /v1/version` | `{version}` |
//! | `POST /v1/shutdown?if_idle=` | 202 `{stopping}`; the daemon ends, instances go on |
//! | `POST /v1/plan`, `POST /v1/apply` | [`Apply`](synod_jobs::Apply) in, [`Plan`](synod_jobs::Plan) out |
//! | `GET /v1/apps` | a list of [`AppOverview`](synod_jobs::AppOverview) |
//! | `GET /v1/apps/{app}` | [`AppStatus`](synod_jobs::AppStatus) |
//! | `DELETE /v1/apps/{app}` | 202; the app is taken down |
//! | `GET /v1/apps/{app}/watch` | a stream of [`AppStatus`](synod_jobs::AppStatus), ending with the app |
//! | `GET /v1/apps/{app}/addresses` | where each port of its services is reached, whichever instances there are |
//! | `GET /v1/apps/{app}/environment` | the variables with which its services find each other |
//! | `GET /v1/apps/{app}/logs?service=&instance=&since_ms=&tail=&follow=` | a stream of [`LogLine`](synod_agent::log::LogLine) |
//! | `POST /v1/apps/{app}/restart` | 202 `{services}`; each is restarted |
//! | `POST /v1/apps/{app}/services/{service}/restart` | the same for one |
//! | `POST /v1/apps/{app}/services/{service}/stop` | 202 `{services}` |
//! | `GET /v1/apps/{app}/projections` | [`Projection`](synod_events::Projection)s |
//! | `POST /v1/apps/{app}/projections/{service}/rebuild` | 202 `{done}` |
//! | `POST /v1/apps/{app}/projections/{service}/abort`, `.../prune` | `{done}` |
//! | `GET /v1/services?app=&service=&index=&wait=` | `{index, services}`, a blocking query |
//! | `GET /v1/usage?app=` | [`Usage`]: what services are asked, and what they take |
//! | `GET /v1/prometheus/targets?app=` | the instances that offer metrics, for Prometheus' discovery by HTTP |
//! | `GET /metrics` | all that is measured, in Prometheus' text format |
//! | `GET /v1/traces?app=&service=&operation=&status=&min_us=&max_us=&attribute=&text=&since_us=&until_us=&limit=` | [`TracePage`](synod_telemetry::TracePage) |
//! | `GET /v1/traces/{trace}` | [`Trace`](synod_telemetry::Trace) with `logs` and `printed` lines |
//! | `GET /v1/logs?app=&service=&trace=&severity=&text=&since_us=&until_us=&limit=` | [`LogPage`](synod_telemetry::LogPage), what SDKs log |
//! | `GET /v1/metrics?app=&service=&name=&since_us=&until_us=&limit=` | `{series}`, each a [`Series`](synod_telemetry::Series) |
//! | `GET /v1/timeline?app=&service=&kind=&since_us=&until_us=&limit=` | `{events}`, each an [`Event`](synod_telemetry::Event) |
//! | `GET /v1/apps/{app}/subscriptions` | `{subscriptions}`, each a [`SubscriptionStatus`](synod_events::SubscriptionStatus) |
//! | `GET /v1/apps/{app}/subscriptions/{subscription}` | one of them |
//! | `GET /v1/apps/{app}/subscriptions/{subscription}/dead?after=&limit=` | `{dead}`, each a [`DeadLetter`](synod_events::DeadLetter) |
//! | `POST /v1/apps/{app}/subscriptions/{subscription}/dead/{position}` | `{action}`, which is `retry` or `skip`, in, 204 |
//! | `POST /v1/apps/{app}/subscriptions/{subscription}/position` | `{position}` or `{time}` in, `{position}` out |
//! | `POST /v1/apps/{app}/subscriptions/{subscription}/pull` | `{limit, wait}` in, `{events}` out |
//! | `POST /v1/apps/{app}/subscriptions/{subscription}/ack` | `{taken, failed, refused}` in, each a list of positions, `{late}` out |
//! | `GET /v1/status` | [`Status`] of the member that is asked |
//! | `GET /v1/members?local=` | `{members}`, each a [`Member`] |
//! | `POST /v1/members` | `{peer_urls, learner}` in, 201 and the [`Member`] out |
//! | `PUT /v1/members/{member}` | `{peer_urls}` in, 204 |
//! | `DELETE /v1/members/{member}` | 204 |
//! | `POST /v1/members/{member}/promote` | 204; the learner has a vote |
//! | `GET /v1/watchers` | [`Watchers`] of the member that is asked |
//! | `POST /v1/leader` | `{to}` in, `{leader}` out |
//! | `POST /v1/invitations` | 201 `{token, seconds}`, with which one member can join |
//! | `GET /v1/snapshot` | the bytes of a snapshot |

mod api;
mod app_body;
mod apps;
mod cluster;
mod events;
mod extract;
mod front;
mod guard;
mod health;
mod http2;
mod json;
mod logs;
mod metrics;
mod ndjson;
mod problem;
mod projections;
mod refusal;
mod revision;
mod sagas;
mod services;
mod subscriptions;
mod targets;
mod token;
mod traces;
mod usage;
mod watchers;

pub use api::{Api, CONNECTIONS_MAX, Parts};
pub use cluster::{ClusterApi, Member, SlowWrite, Status};
pub use events::ForPrograms;
pub use front::Front;
pub use health::{Health, Rejected};
pub use token::Token;
pub use usage::{InstanceUse, ServiceUsage, Usage};
pub use watchers::{Watched, Watchers};
