//! A minimal etcd server with one member:
//!
//! ```text
//! cargo run -p synod-etcd --example serve -- 127.0.0.1:2379 /tmp/synod-etcd
//! etcdctl --endpoints 127.0.0.1:2379 put hello world
//! ```
//!
//! The defaults are a free port and a temporary directory.

use std::env;
use std::error::Error;
use std::sync::Arc;

use synod_etcd::{EtcdFront, EtcdFrontOptions};
use synod_member::{Member, MemberAnnouncement};
use synod_serve::{ConnectionLimit, ConnectionMetrics, FrontListener, FrontServer};
use synod_task::Tasks;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = env::args().skip(1);
    let address = arguments.next().unwrap_or_else(|| "127.0.0.1:0".into());
    let scratch = tempfile::tempdir()?;
    let data_dir = arguments.next().map_or_else(|| scratch.path().to_owned(), Into::into);

    let listener = FrontListener::tcp(address.parse()?).await?;
    let address = listener.address().ok_or("not a TCP listener")?;
    let member = Member::open(synod_member::MemberOptions::new(data_dir))?;
    let client_urls = vec![format!("http://{address}")];
    member.announce(MemberAnnouncement {
        name: "default".into(),
        client_urls,
        ..Default::default()
    });
    let tasks = Tasks::new();
    let store = Arc::new(member.store());
    let front =
        EtcdFront::new(store, Arc::new(member.cluster()), EtcdFrontOptions::default(), &tasks)
            .await?;
    FrontServer::new("etcd", [listener], &ConnectionLimit::new(1024), front)
        .start(&ConnectionMetrics::default(), &tasks);
    println!("listening on {address}");

    tokio::signal::ctrl_c().await?;
    tasks.cancel();
    member.shutdown().await;
    Ok(())
}
