//! Ports that parallel tests cannot take from each other.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use tokio::net::TcpSocket;

/// Returns a loopback address that refuses connections, unless the test listens on it.
///
/// Use it instead of port 0 for a server that is absent, starts later, or is stopped by the test.
///
/// A socket stays bound to the address until the process exits, so the kernel allocates the port to
/// no other socket. It never listens, so a server with `SO_REUSEADDR` can bind the port explicitly.
/// The listeners of std and tokio set that option.
#[must_use]
pub fn reserved_address() -> SocketAddr {
    reserved_address_on(Ipv4Addr::LOCALHOST)
}

/// Like [`reserved_address`], for another local IP address.
///
/// # Panics
/// If no port can be bound on `ip`.
#[must_use]
pub fn reserved_address_on(ip: Ipv4Addr) -> SocketAddr {
    let socket = TcpSocket::new_v4().expect("a socket can be created");
    socket.set_reuseaddr(true).expect("TCP sockets support SO_REUSEADDR");
    socket.bind(SocketAddr::new(IpAddr::V4(ip), 0)).expect("a port is free");
    let address = socket.local_addr().expect("the socket is bound");
    std::mem::forget(socket);
    address
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn port_stays_reserved() {
        let address = reserved_address();
        for _ in 0..2 {
            let refused = TcpStream::connect(address).unwrap_err();
            assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
            let taken = TcpSocket::new_v4().unwrap().bind(address).unwrap_err();
            assert_eq!(taken.kind(), ErrorKind::AddrInUse);

            let _listener = TcpListener::bind(address).unwrap();
            TcpStream::connect(address).unwrap();
        }
    }
}
