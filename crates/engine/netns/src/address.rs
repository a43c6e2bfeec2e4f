//! The virtual addresses, `10.212.0.0/16`, and the files that belong to them.

use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

/// The address under which containers see the host, including the gateway and probes.
pub const HOST_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 212, 0, 1);
/// The addresses of services. Each is unique within its app.
pub const SERVICE_ADDRESSES: RangeInclusive<Ipv4Addr> =
    Ipv4Addr::new(10, 212, 0, 2)..=Ipv4Addr::new(10, 212, 127, 254);
/// The addresses of instances. Each is unique within its data directory.
pub const INSTANCE_ADDRESSES: RangeInclusive<Ipv4Addr> =
    Ipv4Addr::new(10, 212, 128, 1)..=Ipv4Addr::new(10, 212, 255, 254);

/// The source of a shim's requests to the daemon's listeners, by which they recognize a container.
pub(crate) const DISCOVERY_SOURCE: Ipv4Addr = Ipv4Addr::new(127, 212, 0, 1);

/// The same as Docker's, because configurations of nginx and HAProxy name it.
pub(crate) const RESOLVER: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, 11), 53);

/// Returns whether `address` is in the reserved range, which only [`connect`](crate::connect)
/// reaches.
#[must_use]
pub fn is_virtual(address: IpAddr) -> bool {
    matches!(address, IpAddr::V4(address) if matches!(address.octets(), [10, 212, ..]))
}

/// Returns the directory of the tables and sockets. Only its owner may enter it.
pub(crate) fn directory(data_dir: &Path) -> PathBuf {
    data_dir.join("network")
}

pub(crate) fn create_directory(data_dir: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory(data_dir))
}

/// Removes the socket that a killed shim has left behind, if any.
pub fn remove_socket(data_dir: &Path, instance: Ipv4Addr) {
    let _ = std::fs::remove_file(socket_path(data_dir, instance));
}

pub(crate) fn socket_path(data_dir: &Path, instance: Ipv4Addr) -> PathBuf {
    directory(data_dir).join(format!("{instance}.sock"))
}
