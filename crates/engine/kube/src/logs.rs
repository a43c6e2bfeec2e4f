//! Reads a container's output.

use std::pin::Pin;

use futures_util::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};
use http::Request;
use jiff::Timestamp;
use synod_k8s::{ObjectKind, names};

use crate::client::with_query;
use crate::{KubeClient, KubeError, KubeFuture};

/// Longer lines are returned in parts.
const LINE_BYTES_MAX: u64 = 256 << 10;

#[derive(Clone, Copy, Debug, Default)]
pub struct PodLogOptions {
    /// Selects the container's run before its last restart.
    pub previous: bool,
    pub follow: bool,
    /// Seconds since the Unix epoch.
    pub since_s: Option<u64>,
    pub tail: Option<usize>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct PodLogLine {
    pub at_ns: u64,
    pub text: Vec<u8>,
    pub continues: bool,
    pub continued: bool,
}

pub struct PodLog {
    body: Pin<Box<dyn AsyncBufRead + Send>>,
    /// The time of the line that the next part continues.
    open_line_ns: Option<u64>,
}

impl KubeClient {
    /// Fails with status 400 if the selected run does not exist.
    #[must_use]
    pub fn pod_log(&self, pod: &str, options: PodLogOptions) -> KubeFuture<'_, PodLog> {
        let since = options.since_s.and_then(|it| Timestamp::from_second(it.cast_signed()).ok());
        let since = since.map(|time| time.to_string());
        let tail = options.tail.map(|lines| i32::try_from(lines).unwrap_or(i32::MAX).to_string());
        let mut query = vec![("container", names::CONTAINER), ("timestamps", "true")];
        query.extend(options.previous.then_some(("previous", "true")));
        query.extend(options.follow.then_some(("follow", "true")));
        query.extend(since.as_deref().map(|time| ("sinceTime", time)));
        query.extend(tail.as_deref().map(|lines| ("tailLines", lines)));
        let path = format!("{}/{pod}/log", self.collection_path(ObjectKind::Pod));
        let request = Request::get(with_query(&path, &query)).body(Vec::new());
        Box::pin(async move {
            let request = request.map_err(|error| KubeError::config(&error))?;
            let body = Box::pin(self.inner.request_stream(request).await?);
            Ok(PodLog { body, open_line_ns: None })
        })
    }
}

impl PodLog {
    /// Not cancel safe.
    pub async fn next_line(&mut self) -> Result<Option<PodLogLine>, KubeError> {
        loop {
            let mut text = Vec::new();
            let read = self.body.as_mut().take(LINE_BYTES_MAX).read_until(b'\n', &mut text).await;
            let count = read.map_err(|error| KubeError::transport(&error))?;
            if count == 0 {
                return Ok(None);
            }
            let is_complete = text.pop_if(|last| *last == b'\n').is_some();
            let continues = !is_complete && count as u64 == LINE_BYTES_MAX;
            let continued = self.open_line_ns.is_some();
            // Only the kubelet's own messages lack a timestamp, such as that a log was deleted.
            if let Some(at_ns) = self.open_line_ns.or_else(|| take_timestamp(&mut text)) {
                self.open_line_ns = continues.then_some(at_ns);
                return Ok(Some(PodLogLine { at_ns, text, continues, continued }));
            }
        }
    }
}

fn take_timestamp(line: &mut Vec<u8>) -> Option<u64> {
    let end = line.iter().position(|byte| *byte == b' ')?;
    let time: Timestamp = str::from_utf8(&line[..end]).ok()?.parse().ok()?;
    line.drain(..=end);
    time.as_nanosecond().try_into().ok()
}

#[cfg(test)]
mod tests {
    use futures_util::io::Cursor;

    use super::*;

    #[tokio::test]
    async fn splits_long_lines_and_skips_kubelet_messages() {
        let long = "x".repeat(300_000);
        let body = format!(
            "unable to retrieve container logs\n1970-01-01T00:00:01Z {long}\n\
             1970-01-01T01:00:00.000000007+01:00 no line break"
        );
        let mut log = PodLog { body: Box::pin(Cursor::new(body)), open_line_ns: None };
        let mut next = async || log.next_line().await.unwrap();
        let (first, second) = (next().await.unwrap(), next().await.unwrap());
        assert!(first.continues && second.continued && !second.continues);
        assert_eq!([first.text, second.text].concat(), long.as_bytes());
        let text = b"no line break".to_vec();
        let last = PodLogLine { at_ns: 7, text, continues: false, continued: false };
        assert_eq!([next().await, next().await], [Some(last), None]);
    }
}
