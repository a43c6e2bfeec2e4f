//! The shim's end of a client connection. It never blocks.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};

use synod_sys::poll::PollInterest;

use crate::protocol::{ClientRole, ShimRequest, ShimResponse};

/// A client with more unsent output than this is not reading, and is disconnected.
const OUTPUT_BYTES_MAX: usize = 1 << 20;
/// The maximum length of a request.
const LINE_BYTES_MAX: usize = 64 << 10;

#[derive(Debug)]
pub(crate) struct ShimClient {
    stream: File,
    input: Vec<u8>,
    output: Vec<u8>,
    /// `None` until the client sends `Hello`.
    pub(crate) role: Option<ClientRole>,
    open: bool,
}

impl ShimClient {
    pub(crate) fn new(stream: impl Into<OwnedFd>, role: Option<ClientRole>) -> io::Result<Self> {
        let stream = File::from(stream.into());
        synod_sys::poll::set_nonblocking(&stream)?;
        Ok(Self { stream, input: Vec::new(), output: Vec::new(), role, open: true })
    }

    pub(crate) fn is_open(&self) -> bool {
        self.open
    }

    pub(crate) fn is_daemon(&self) -> bool {
        self.role == Some(ClientRole::Daemon)
    }

    pub(crate) fn close(&mut self) {
        self.open = false;
    }

    pub(crate) fn interest(&self) -> PollInterest<'_> {
        let fd = self.stream.as_fd();
        if self.output.is_empty() { PollInterest::read(fd) } else { PollInterest::read_write(fd) }
    }

    /// Reads the available input and returns the complete requests.
    pub(crate) fn receive(&mut self) -> Vec<ShimRequest> {
        let mut chunk = [0; 4096];
        loop {
            match self.stream.read(&mut chunk) {
                Ok(count) if count > 0 && self.input.len() <= LINE_BYTES_MAX => {
                    self.input.extend_from_slice(&chunk[..count]);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(_) | Err(_) => {
                    self.open = false;
                    break;
                }
            }
        }
        let mut requests = Vec::new();
        while let Some(end) = self.input.iter().position(|&byte| byte == b'\n') {
            let line: Vec<u8> = self.input.drain(..=end).collect();
            match serde_json::from_slice(&line) {
                Ok(request) => requests.push(request),
                Err(error) => {
                    let reason = format!("invalid shim request: {error}");
                    self.send(&ShimResponse::Refused { reason });
                }
            }
        }
        requests
    }

    /// Sends as much of a response as possible without blocking. [`ShimClient::flush`] sends the
    /// rest.
    pub(crate) fn send(&mut self, response: &ShimResponse) {
        let line = serde_json::to_vec(response).expect("responses serialize to JSON");
        self.output.extend_from_slice(&line);
        self.output.push(b'\n');
        self.flush();
        if self.output.len() > OUTPUT_BYTES_MAX {
            self.open = false;
        }
    }

    pub(crate) fn flush(&mut self) {
        while !self.output.is_empty() {
            match self.stream.write(&self.output) {
                Ok(count) => {
                    self.output.drain(..count);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => {
                    self.open = false;
                    return;
                }
            }
        }
    }
}
