//! Merges the logs of an app's Pods.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;

use futures_util::StreamExt;
use futures_util::stream::{BoxStream, select_all};
use synod_jobs::{AppStatus, InstanceReport};
use synod_logs::{ClusterLogs, LogEvent, LogFuture, LogQuery, LogSender, LoggedServices};
use synod_placement::Instance;
use tokio::sync::watch;

use super::feed::{PodFeed, earlier_id};
use super::{PodView, instances_by_pod};
use crate::logs::merge;

/// Each Pod of a query takes a connection to the API server.
const PODS_MAX: usize = 100;

/// The Pods that a query reads.
struct PodSelection<'a> {
    view: &'a PodView,
    query: LogQuery,
    pods: BTreeMap<String, watch::Sender<InstanceReport>>,
    has_warned: bool,
}

impl PodSelection<'_> {
    /// Passes the app's status to the existing feeds, and returns feeds for new Pods.
    fn update(&mut self, app: Option<AppStatus>) -> Vec<BoxStream<'static, LogEvent>> {
        let mut current = app.map(instances_by_pod).unwrap_or_default();
        current.retain(|_, report| is_selected(&self.query, &report.instance));
        self.pods.retain(|pod, updates| {
            let Some(report) = current.remove(pod) else { return false };
            if *updates.borrow() != report {
                updates.send_replace(report);
            }
            true
        });
        let mut new = Vec::from_iter(current);
        // Pods with problems come first, and runs last, from the newest to the oldest.
        new.sort_by_key(|(_, report)| {
            (report.instance.run.map(Reverse), report.status.as_ref().is_some_and(|it| it.ready))
        });
        let (mut feeds, free) = (Vec::new(), PODS_MAX - self.pods.len());
        if new.len() > free && !std::mem::replace(&mut self.has_warned, true) {
            let message = format!("a query reads at most {PODS_MAX} Pods");
            feeds.push(futures_util::stream::iter([LogEvent::NodeMissing(message)]).boxed());
        }
        for (pod, report) in new.into_iter().take(free) {
            let updates = watch::Sender::new(report);
            feeds.push(PodFeed::stream(self.view, &pod, &self.query, updates.subscribe()));
            self.pods.insert(pod, updates);
        }
        feeds
    }
}

fn is_selected(query: &LogQuery, instance: &Instance) -> bool {
    (query.services.is_empty() || query.services.contains(&instance.service))
        && query
            .instance
            .as_ref()
            .is_none_or(|id| *id == instance.id || *id == earlier_id(instance))
}

impl PodView {
    async fn merge_logs(&self, query: LogQuery, sender: LogSender) -> io::Result<()> {
        let mut statuses = self.jobs.watch_status(&query.app).await.map_err(io::Error::other)?;
        let mut selection =
            PodSelection { view: self, query, pods: BTreeMap::new(), has_warned: false };
        let mut feeds = selection.update(statuses.next().await.map_err(io::Error::other)?);
        merge::send_existing(&mut feeds, selection.query.tail.take(), &sender).await?;
        if !selection.query.follow {
            return Ok(());
        }
        let mut feeds = select_all(feeds);
        loop {
            tokio::select! {
                Some(event) = feeds.next() => if event != LogEvent::CaughtUp {
                    merge::send(&sender, event).await?;
                },
                app = statuses.next() => {
                    feeds.extend(selection.update(app.map_err(io::Error::other)?));
                }
            }
        }
    }
}

impl ClusterLogs for PodView {
    fn services(&self) -> LogFuture<'_, LoggedServices> {
        Box::pin(async {
            let apps = self.jobs.apps().await.map_err(io::Error::other)?.into_iter();
            let apps =
                apps.map(|app| (app.app, app.services.into_iter().map(|it| it.service).collect()));
            Ok(apps.collect())
        })
    }

    fn run(&self, query: LogQuery, sender: LogSender) -> LogFuture<'_, ()> {
        Box::pin(self.merge_logs(query, sender))
    }
}
