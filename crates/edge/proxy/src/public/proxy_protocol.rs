//! Reads the header with which a load balancer names the client (PROXY protocol §2.1 and §2.2).

use std::io;
use std::net::IpAddr;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

const V1_SIZE_MAX: usize = 107;
const V2_SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";
const V2_LOCAL: u8 = 0x20;
const V2_PROXY: u8 = 0x21;
const V2_TCP4: u8 = 0x11;
const V2_TCP6: u8 = 0x21;

/// Consumes the header and nothing after it. Returns `None` if it names no client, as in a health
/// check.
pub(super) async fn read_source(socket: &mut TcpStream) -> io::Result<Option<IpAddr>> {
    // Every header of either version is longer than this.
    let mut start = [0; V2_SIGNATURE.len()];
    socket.read_exact(&mut start).await?;
    if start == V2_SIGNATURE {
        let [command, family, size @ ..] = socket.read_u32().await?.to_be_bytes();
        let mut payload = vec![0; u16::from_be_bytes(size).into()];
        socket.read_exact(&mut payload).await?;
        return parse_v2(command, family, &payload);
    }
    let (mut line, mut buffer) = (start.to_vec(), [0; V1_SIZE_MAX]);
    while line.starts_with(b"PROXY ") && !line.ends_with(b"\n") && line.len() < V1_SIZE_MAX {
        let available = socket.peek(&mut buffer[line.len()..]).await?;
        let peeked = &mut buffer[line.len()..][..available];
        let part = peeked.split_inclusive_mut(|byte| *byte == b'\n').next().ok_or_else(invalid)?;
        socket.read_exact(part).await?;
        line.extend_from_slice(part);
    }
    parse_v1(&line)
}

fn parse_v1(line: &[u8]) -> io::Result<Option<IpAddr>> {
    let line = String::from_utf8_lossy(line.strip_suffix(b"\r\n").ok_or_else(invalid)?);
    match line.split(' ').collect::<Vec<_>>()[..] {
        ["PROXY", "UNKNOWN", ..] => Ok(None),
        ["PROXY", family @ ("TCP4" | "TCP6"), source, target, source_port, target_port] => {
            let parse = |address: &str, port: &str| {
                port.parse::<u16>().ok()?;
                address.parse().ok().filter(|ip: &IpAddr| ip.is_ipv4() == (family == "TCP4"))
            };
            parse(target, target_port).and(parse(source, source_port)).map(Some).ok_or_else(invalid)
        }
        _ => Err(invalid()),
    }
}

/// The payload holds both addresses and ports, and then extensions, which are ignored.
fn parse_v2(command: u8, family: u8, payload: &[u8]) -> io::Result<Option<IpAddr>> {
    match (command, family, payload.len()) {
        (V2_PROXY, V2_TCP4, 12..) => Ok(payload.first_chunk::<4>().copied().map(IpAddr::from)),
        (V2_PROXY, V2_TCP6, 36..) => Ok(payload.first_chunk::<16>().copied().map(IpAddr::from)),
        // The unspecified family, UDP and Unix sockets.
        (V2_LOCAL, ..) | (V2_PROXY, 0x00 | 0x12 | 0x22 | 0x31 | 0x32, _) => Ok(None),
        _ => Err(invalid()),
    }
}

fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "invalid PROXY protocol header")
}
