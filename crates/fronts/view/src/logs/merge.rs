//! Merges the nodes' existing lines by time.

use std::io;

use futures_util::StreamExt;
use futures_util::future::try_join_all;
use futures_util::stream::BoxStream;
use synod_logs::{LogEvent, LogLine, LogSender, TailBuffer};

/// Reads each feed until it has caught up or failed. The lines of one feed keep their order.
pub(crate) async fn send_existing(
    feeds: &mut [BoxStream<'static, LogEvent>],
    tail: Option<usize>,
    sender: &LogSender,
) -> io::Result<()> {
    let mut first_lines = Vec::new();
    for feed in feeds.iter_mut() {
        first_lines.push(next_existing(feed, sender));
    }
    let mut heads = try_join_all(first_lines).await?;
    let mut tail = tail.map(TailBuffer::new);
    while let Some((index, line)) = take_earliest(&mut heads) {
        match &mut tail {
            Some(tail) => tail.push(line),
            None => send(sender, LogEvent::Line(line)).await?,
        }
        heads[index] = next_existing(&mut feeds[index], sender).await?;
    }
    for line in tail.map(TailBuffer::into_lines).unwrap_or_default() {
        send(sender, LogEvent::Line(line)).await?;
    }
    send(sender, LogEvent::CaughtUp).await
}

fn take_earliest(heads: &mut [Option<LogLine>]) -> Option<(usize, LogLine)> {
    let times =
        heads.iter().zip(0..).filter_map(|(line, index)| Some((line.as_ref()?.at_us, index)));
    let (_, index): (u64, usize) = times.min()?;
    Some((index, heads[index].take()?))
}

async fn next_existing(
    feed: &mut BoxStream<'static, LogEvent>,
    sender: &LogSender,
) -> io::Result<Option<LogLine>> {
    match feed.next().await {
        Some(LogEvent::Line(line)) => Ok(Some(line)),
        Some(missing @ LogEvent::NodeMissing(_)) => send(sender, missing).await.map(|()| None),
        _ => Ok(None),
    }
}

pub(crate) async fn send(sender: &LogSender, event: LogEvent) -> io::Result<()> {
    sender.send(Ok(event)).await.map_err(|_| io::ErrorKind::BrokenPipe.into())
}

#[cfg(test)]
mod tests {
    use futures_util::stream;
    use serde_json::json;

    use super::*;

    fn line(at_us: u64) -> LogEvent {
        let line = json!({
            "at_us": at_us, "service": "web", "slot": 0, "instance": "web-0-1",
            "stream": "stdout", "text": "",
        });
        LogEvent::Line(serde_json::from_value(line).unwrap())
    }

    #[tokio::test]
    async fn tail_covers_all_nodes_and_excludes_new_lines() {
        let missing = || LogEvent::NodeMissing("b".into());
        let mut feeds = [
            vec![line(1), line(3), LogEvent::CaughtUp, line(9)],
            vec![line(2), line(4), missing()],
        ]
        .map(|events| stream::iter(events).boxed());
        let (sender, mut receiver) = tokio::sync::mpsc::channel(8);
        send_existing(&mut feeds, Some(3), &sender).await.unwrap();
        let sent: Vec<_> = std::iter::from_fn(|| receiver.try_recv().ok()?.ok()).collect();
        assert_eq!(sent, [missing(), line(2), line(3), line(4), LogEvent::CaughtUp]);
        assert_eq!(feeds[0].next().await, Some(line(9)));
    }
}
