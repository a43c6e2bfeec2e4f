//! Moves the bytes of one connection between its socket and the server.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use synod_serve::ConnectionIo;
use synod_znode::Identity;
use synod_zookeeper::{ClientInfo, ConnectionStatus};
use tokio::io::{AsyncReadExt, AsyncWriteExt, WriteHalf};
use tokio::time::timeout;

use crate::shared_server::{ConnectionGuard, SharedServer};

const READ_BYTES: usize = 16 << 10;

/// An idle connection keeps output buffers of at most this size.
const BUFFER_BYTES_MAX: usize = 64 << 10;

/// The time that a closing connection has to send its last bytes.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves a client whose first bytes were `first`.
pub(crate) async fn serve(server: &SharedServer, io: ConnectionIo, first: &[u8]) -> io::Result<()> {
    let (address, subject) = peer(&io)?;
    let Some(_permit) = server.address_limit.acquire(address.ip()) else {
        let fault = "its address has too many connections; close some, or raise \
                     --zookeeper-max-connections";
        server.warn(&address.to_string(), &fault);
        return Ok(());
    };
    let connection = server.accept(client_info(address, subject)?);
    let (mut reader, writer) = tokio::io::split(io);
    let (mut input, mut output) = (vec![0; READ_BYTES], Output::new(writer));
    let mut status = exchange(&connection, first, &mut output);
    while status != ConnectionStatus::Closed {
        let len = tokio::select! {
            // Sending comes first, so that the server can continue with the queued requests.
            biased;
            sent = output.send(), if !output.is_idle() => sent.map(|()| 0)?,
            () = connection.changed.notified() => 0,
            read = reader.read(&mut input), if status == ConnectionStatus::Reading => match read? {
                0 => return Ok(()),
                len => len,
            },
        };
        status = exchange(&connection, &input[..len], &mut output);
    }
    if let Some(fault) = server.with(|server, _| server.fault(connection.id)) {
        server.warn(&address.to_string(), &fault);
    }
    let finish = async {
        while !output.is_idle() {
            output.send().await?;
            exchange(&connection, &[], &mut output);
        }
        output.writer.shutdown().await?;
        // Closing with unread input would reset the connection, and could discard the last response.
        tokio::io::copy(&mut reader, &mut tokio::io::sink()).await.map(drop)
    };
    timeout(CLOSE_TIMEOUT, finish).await?
}

/// Gives the server new input, and takes its output unless the previous one is still being sent.
fn exchange(
    connection: &ConnectionGuard<'_>,
    input: &[u8],
    output: &mut Output,
) -> ConnectionStatus {
    connection.server.with(|server, now| {
        if !input.is_empty() {
            server.on_input(now, connection.id, input);
        }
        if output.is_idle() {
            server.take_output(now, connection.id, &mut output.bytes);
        }
        server.status(connection.id)
    })
}

struct Output {
    writer: WriteHalf<ConnectionIo>,
    bytes: Vec<u8>,
    sent: usize,
}

impl Output {
    fn new(writer: WriteHalf<ConnectionIo>) -> Self {
        Self { writer, bytes: Vec::new(), sent: 0 }
    }

    fn is_idle(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Cancel safety: the next call continues where a dropped one stopped.
    async fn send(&mut self) -> io::Result<()> {
        while self.sent < self.bytes.len() {
            match self.writer.write(&self.bytes[self.sent..]).await? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                len => self.sent += len,
            }
        }
        self.writer.flush().await?;
        self.sent = 0;
        self.bytes.clear();
        self.bytes.shrink_to(BUFFER_BYTES_MAX);
        Ok(())
    }
}

/// Returns the client's address, and the subject of its certificate.
fn peer(io: &ConnectionIo) -> io::Result<(SocketAddr, Option<String>)> {
    match io {
        ConnectionIo::Tcp(socket) => Ok((socket.peer_addr()?, None)),
        ConnectionIo::Tls(stream) => {
            let (socket, session) = stream.get_ref();
            let certificate = session.peer_certificates().and_then(<[_]>::first);
            Ok((socket.peer_addr()?, certificate.and_then(synod_crypto::subject_name)))
        }
        ConnectionIo::Pipe(_) | ConnectionIo::Unix(_) => Err(io::ErrorKind::Unsupported.into()),
    }
}

fn client_info(address: SocketAddr, subject: Option<String>) -> io::Result<ClientInfo> {
    let ip = Identity::new("ip", address.ip().to_canonical().to_string());
    Ok(ClientInfo {
        address: address.to_string(),
        identities: [ip]
            .into_iter()
            .chain(subject.map(|name| Identity::new("x509", name)))
            .collect(),
        password: synod_crypto::random().map_err(io::Error::other)?,
    })
}
