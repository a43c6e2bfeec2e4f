//! Connects to a Kubernetes Pod, and remembers whether it is reachable.
//!
//! The address of a deleted Pod or a lost node drops packets, and Kubernetes may report the Pod as
//! ready for another minute. Requests avoid such a Pod, so that they do not all wait for a timeout.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, timeout};

use crate::descriptors;

/// A connection that takes longer has probably lost a packet.
const SLOW_CONNECT: Duration = Duration::from_millis(200);
/// The time between attempts to reach a suspect Pod, if its service has others.
const SUSPECT_PERIOD: Duration = Duration::from_secs(5);
const KEEPALIVE_IDLE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct PodConnector {
    /// `None` if the last attempt got a response.
    suspect_since: Mutex<Option<Instant>>,
}

impl PodConnector {
    pub(crate) fn is_suspect(&self) -> bool {
        self.suspect_since.lock().is_some_and(|since| since.elapsed() < SUSPECT_PERIOD)
    }

    pub(crate) fn may_reuse(&self) -> bool {
        self.suspect_since.lock().is_none()
    }

    pub(crate) async fn connect(&self, to: SocketAddr, limit: Duration) -> io::Result<TcpStream> {
        let socket = if to.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        descriptors::check_unreserved(&socket)?;
        let socket = self.observe(socket.connect(to), limit).await?;
        socket.set_nodelay(true)?;
        synod_sys::socket::keep_alive(&socket, KEEPALIVE_IDLE)?;
        Ok(socket)
    }

    async fn observe<T>(
        &self,
        attempt: impl Future<Output = io::Result<T>>,
        limit: Duration,
    ) -> io::Result<T> {
        // Other requests keep avoiding a suspect Pod while this one tries it.
        self.set_suspect(!self.may_reuse());
        let mut attempt = pin!(timeout(limit, attempt));
        let result = if let Ok(result) = timeout(SLOW_CONNECT, &mut attempt).await {
            result
        } else {
            self.set_suspect(true);
            attempt.await
        };
        let result = result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        // A refusal is immediate, and a new Pod may be about to listen.
        let is_silent = |error: &io::Error| error.kind() != io::ErrorKind::ConnectionRefused;
        self.set_suspect(result.as_ref().is_err_and(is_silent));
        result
    }

    fn set_suspect(&self, is_suspect: bool) {
        *self.suspect_since.lock() = is_suspect.then(Instant::now);
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silent_pod_is_avoided_until_it_responds() {
        let (pod, limit) = (PodConnector::default(), Duration::from_secs(2));
        let silence = |wait| timeout(wait, pod.observe::<()>(pending(), limit));
        assert!(silence(SLOW_CONNECT * 2).await.is_err());
        assert!(pod.is_suspect());

        tokio::time::advance(SUSPECT_PERIOD).await;
        assert!(!pod.is_suspect() && !pod.may_reuse());
        assert!(silence(Duration::ZERO).await.is_err());
        assert!(pod.is_suspect(), "only one request tries it again");

        pod.observe(ready(Ok(())), limit).await.unwrap();
        assert!(!pod.is_suspect() && pod.may_reuse());
    }
}
