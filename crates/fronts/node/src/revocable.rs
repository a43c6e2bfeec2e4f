//! A stream that fails once its client loses access. It also covers upgraded connections, which
//! outlive the HTTP server's future.

use std::io::{ErrorKind, Result};
use std::pin::Pin;
use std::task::{Context, Poll};

use synod_serve::ConnectionIo;
use synod_task::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(crate) struct RevocableStream {
    io: ConnectionIo,
    /// `None` once it has completed.
    revocation: Option<BoxFuture<'static, ()>>,
}

impl RevocableStream {
    pub(crate) fn new(io: ConnectionIo, revocation: BoxFuture<'static, ()>) -> Self {
        Self { io, revocation: Some(revocation) }
    }

    fn checked(&mut self, context: &mut Context<'_>) -> Result<Pin<&mut ConnectionIo>> {
        drop(self.revocation.take_if(|revocation| revocation.as_mut().poll(context).is_ready()));
        match self.revocation {
            Some(_) => Ok(Pin::new(&mut self.io)),
            None => Err(ErrorKind::PermissionDenied.into()),
        }
    }
}

impl AsyncRead for RevocableStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<Result<()>> {
        self.checked(context)?.poll_read(context, buffer)
    }
}

impl AsyncWrite for RevocableStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<Result<usize>> {
        self.checked(context)?.poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
