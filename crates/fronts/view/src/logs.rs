//! Serves log queries as streams of events, for one node or for all.

mod feed;
pub(crate) mod merge;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;
use futures_util::StreamExt;
use futures_util::stream::select_all;
use synod_logs::{
    ClusterLogs, LogEvent, LogFuture, LogLines, LogQuery, LogReader, LogSender, LoggedServices,
};
use synod_rest::{Json, JsonBody, LineSource, Problem, ProblemKind, check_name, ndjson_response};
use synod_task::Tasks;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::{ClusterView, NodeResponses, internal};
use feed::NodeFeed;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Each query takes a thread on every node.
const QUERIES_MAX: usize = 256;

#[derive(Clone)]
struct LogRoutes {
    reader: LogReader,
    permits: Arc<Semaphore>,
    tasks: Tasks,
}

/// `GET` lists the services that have logs, and `POST` runs a query.
pub(crate) fn routes(path: &str, reader: LogReader, tasks: &Tasks) -> Router {
    let permits = Arc::new(Semaphore::new(QUERIES_MAX));
    let state = LogRoutes { reader, permits, tasks: tasks.clone() };
    Router::new().route(path, get(list_services).post(run_query)).with_state(state)
}

async fn list_services(State(logs): State<LogRoutes>) -> Result<Json<LoggedServices>, Problem> {
    logs.reader.all_services().await.map(Json).map_err(internal)
}

async fn run_query(
    State(logs): State<LogRoutes>,
    JsonBody(mut query): JsonBody<LogQuery>,
) -> Result<Response, Problem> {
    // The name becomes a path.
    check_name("app", &query.app, ProblemKind::InvalidBody)?;
    query.batch_delay = query.batch_delay.min(HEARTBEAT_INTERVAL);
    let permit = logs.permits.try_acquire_owned().map_err(|_| {
        Problem::new(ProblemKind::Busy, format!("{QUERIES_MAX} log queries are already running"))
    })?;
    let lines = logs.reader.query(query).map_err(internal)?;
    Ok(ndjson_response(&logs.tasks, permit, WithHeartbeats(lines)))
}

struct WithHeartbeats(LogLines);

impl LineSource for WithHeartbeats {
    type Line = LogEvent;

    async fn next(&mut self) -> Result<Option<LogEvent>, String> {
        let event = timeout(HEARTBEAT_INTERVAL, self.0.next_event()).await;
        event.unwrap_or(Ok(Some(LogEvent::Heartbeat))).map_err(|error| error.to_string())
    }
}

impl ClusterView {
    pub async fn logged_services(&self) -> NodeResponses<LoggedServices> {
        self.get_all("/v1/local/logs").await
    }

    async fn merge_logs(&self, query: LogQuery, sender: LogSender) -> io::Result<()> {
        let mut directory = self.local.peers.directory().subscribe();
        let mut nodes = directory.borrow_and_update().clone();
        let feeds = nodes.values().map(|node| NodeFeed::stream(self, node, query.clone()));
        let mut feeds: Vec<_> = feeds.collect();
        merge::send_existing(&mut feeds, query.tail, &sender).await?;
        if !query.follow {
            return Ok(());
        }
        let mut feeds = select_all(feeds);
        let query = LogQuery { tail: None, since_ms: Some(synod_sys::clock::now_ms()), ..query };
        loop {
            tokio::select! {
                Some(event) = feeds.next() => if event != LogEvent::CaughtUp {
                    merge::send(&sender, event).await?;
                },
                changed = directory.changed() => {
                    changed.map_err(|_| io::Error::other("the daemon is shutting down"))?;
                    let before = std::mem::replace(&mut nodes, directory.borrow().clone());
                    for node in nodes.values() {
                        if before.get(&node.name).is_none_or(|known| known.id != node.id) {
                            feeds.push(NodeFeed::stream(self, node, query.clone()));
                        }
                    }
                }
            }
        }
    }
}

impl ClusterLogs for ClusterView {
    fn services(&self) -> LogFuture<'_, LoggedServices> {
        Box::pin(async {
            let mut all = LoggedServices::new();
            for (app, services) in self.logged_services().await.by_node.into_values().flatten() {
                all.entry(app).or_default().extend(services);
            }
            Ok(all)
        })
    }

    fn run(&self, query: LogQuery, sender: LogSender) -> LogFuture<'_, ()> {
        Box::pin(self.merge_logs(query, sender))
    }
}
