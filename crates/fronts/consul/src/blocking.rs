//! Blocking queries: the `index` and `wait` parameters.
//!
//! A handler subscribes to changes first. It then reads its result and calls
//! [`BlockingQuery::wait`] in a loop, until [`BlockingQuery::is_done`].

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use synod_consul_policy::Authorizer;
use tokio::time::{Instant, sleep_until};

use crate::duration::parse_duration;
use crate::error::ConsulError;
use crate::request::ConsulRequest;
use crate::state::ConsulState;

const WAIT_DEFAULT: Duration = Duration::from_secs(5 * 60);
const WAIT_MAX: Duration = Duration::from_secs(10 * 60);

pub(crate) struct BlockingQuery<'a> {
    state: &'a ConsulState,
    request: &'a ConsulRequest,
    /// The index that the client has, or 0.
    index: u64,
    /// `None` if the query does not block, or its wait has ended.
    deadline: Option<Instant>,
    /// The token's rights after the last wait.
    authorizer: Option<Authorizer>,
}

impl<'a> BlockingQuery<'a> {
    pub(crate) fn new(
        state: &'a ConsulState,
        request: &'a ConsulRequest,
    ) -> Result<Self, ConsulError> {
        let index = match request.param("index") {
            // Spring Cloud Consul starts with -1.
            None | Some("-1") => 0,
            Some(text) => text.parse().map_err(|_| {
                ConsulError::bad_request(format!(
                    "Invalid index {text:?}: expected the value of X-Consul-Index"
                ))
            })?,
        };
        let wait = request
            .param("wait")
            .map(parse_duration)
            .transpose()
            .map_err(|error| ConsulError::bad_request(format!("Invalid wait time: {error}")))?;
        let deadline = (index > 0 || request.param("hash").is_some())
            .then(|| Instant::now() + wait_time(wait, RandomState::new().hash_one(()) as u8));
        Ok(Self { state, request, index, deadline, authorizer: None })
    }

    /// Returns whether the query may still wait. Otherwise it needs no subscription.
    pub(crate) fn is_blocking(&self) -> bool {
        self.deadline.is_some()
    }

    /// Returns whether to respond with a result that has this index.
    pub(crate) fn is_done(&self, index: u64) -> bool {
        !self.is_blocking() || index.max(1) > self.index
    }

    /// Returns the token's current rights, which may have changed during a wait.
    pub(crate) fn authorizer(&self) -> &Authorizer {
        self.authorizer.as_ref().unwrap_or(&self.request.authorizer)
    }

    /// Waits for `changed`, the deadline or a shutdown. Fails if the token is no longer valid.
    pub(crate) async fn wait(&mut self, changed: impl Future) -> Result<(), ConsulError> {
        let Some(deadline) = self.deadline else { return Ok(()) };
        let _counted = self.state.blocked_queries.enter();
        tokio::select! {
            biased;
            () = sleep_until(deadline) => self.deadline = None,
            () = self.state.tasks.cancelled() => self.deadline = None,
            _ = changed => {}
        }
        self.authorizer = Some(self.state.acl.authorize(self.request.token.as_deref()).await?);
        Ok(())
    }
}

/// Adds up to 1/16 to the wait, so that queries that started together do not end together.
fn wait_time(requested: Option<Duration>, random: u8) -> Duration {
    let wait = requested.filter(|wait| !wait.is_zero()).unwrap_or(WAIT_DEFAULT).min(WAIT_MAX);
    wait + wait * u32::from(random) / (16 * 256)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_has_a_default_a_limit_and_bounded_jitter() {
        assert_eq!(wait_time(None, 0), WAIT_DEFAULT);
        assert_eq!(wait_time(Some(Duration::ZERO), 0), WAIT_DEFAULT);
        assert_eq!(wait_time(Some(Duration::MAX), 0), WAIT_MAX);
        assert_eq!(wait_time(Some(Duration::from_secs(16)), u8::MAX).as_millis(), 16_996);
    }
}
