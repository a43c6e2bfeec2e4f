//! The data plane's loopback port through which shims reach containers on other nodes.
//!
//! A shim sends a length of two bytes and a request as JSON. The data plane responds with one byte
//! once it has reached a container, and otherwise closes the connection.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use synod_sys::file::{self, Durability};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::NetworkSpec;
use crate::address::{create_directory, directory};

/// Keeps a request within its length limit.
const CANDIDATES_MAX: usize = 64;

#[derive(Serialize, Deserialize)]
pub struct Uplink {
    pub address: SocketAddr,
    /// Keeps out the machine's other users, who cannot read the file.
    pub token: String,
}

/// Shims of older versions send this too, so new fields need defaults.
#[derive(Serialize, Deserialize)]
pub struct UplinkRequest {
    pub token: String,
    pub app: String,
    pub caller: Ipv4Addr,
    /// The data plane refuses if the best of these is on this node, where the shim connects itself.
    pub candidates: Vec<Ipv4Addr>,
    pub port: u16,
}

impl Uplink {
    pub fn write(&self, data_dir: &Path) -> io::Result<()> {
        create_directory(data_dir)?;
        file::replace(&path(data_dir), &serde_json::to_vec(self)?, Durability::Volatile)
    }
}

impl UplinkRequest {
    pub async fn read(stream: &mut TcpStream) -> io::Result<Self> {
        let mut json = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut json).await?;
        Ok(serde_json::from_slice(&json)?)
    }

    /// Returns the connection to a container.
    pub async fn send(&self, uplink: SocketAddr) -> io::Result<TcpStream> {
        let json = serde_json::to_vec(self)?;
        let length = u16::try_from(json.len()).map_err(io::Error::other)?;
        let mut stream = TcpStream::connect(uplink).await?;
        stream.write_all(&[&length.to_be_bytes()[..], &json].concat()).await?;
        stream.read_u8().await?;
        Ok(stream)
    }
}

pub(crate) async fn connect(
    caller: &NetworkSpec,
    candidates: &[Ipv4Addr],
    port: u16,
) -> io::Result<TcpStream> {
    let Uplink { address, token } = serde_json::from_slice(&fs::read(path(&caller.data_dir))?)?;
    let candidates = candidates.iter().copied().take(CANDIDATES_MAX).collect();
    let (app, caller) = (caller.app.clone(), caller.address);
    UplinkRequest { token, app, caller, candidates, port }.send(address).await
}

fn path(data_dir: &Path) -> PathBuf {
    directory(data_dir).join("uplink")
}
