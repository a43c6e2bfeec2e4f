//! Starts the front, and distinguishes sessions from four-letter words.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use synod_controller::RangeWatcher;
use synod_serve::{ConnectionIo, Front, FrontConnection, LogThrottle};
use synod_store::{Cluster, Error, KeyRange, KeyspaceId, Store};
use synod_task::{BoxFuture, TaskKind, Tasks};
use synod_zookeeper::{ServerOptions, ServerStats};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::options::digest;
use crate::shared_server::SharedServer;
use crate::store_driver::{StoreDriver, feed};
use crate::{ZooKeeperOptions, connection, four_letter_words, keyspace};

/// Limits the wait for a connection's first bytes, and the whole of a four-letter word.
const WORD_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves ZooKeeper's clients. Clones share one mirror of the tree.
#[derive(Clone)]
pub struct ZooKeeperFront {
    server: Arc<SharedServer>,
    cluster: Arc<dyn Cluster>,
    keyspace: KeyspaceId,
    tasks: Tasks,
}

impl ZooKeeperFront {
    /// Creates the tree's keyspace if necessary, and loads the tree. Waits for a quorum.
    ///
    /// # Errors
    /// Fails if the store has stopped, or cannot hold a tree.
    pub fn start(
        store: Arc<dyn Store>,
        cluster: Arc<dyn Cluster>,
        options: ZooKeeperOptions,
        tasks: &Tasks,
    ) -> BoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move {
            let keyspace = keyspace::create(&*store).await?;
            let limit_history = keyspace::limit_history(Arc::clone(&store), keyspace);
            tasks.spawn(TaskKind::transient("zookeeper-history"), limit_history);
            let ZooKeeperOptions { super_digest, max_connections } = options;
            let server = Arc::new(SharedServer::new(
                ServerOptions { digest, super_digest },
                max_connections,
            ));
            let mut watcher = RangeWatcher::new(Arc::clone(&store), keyspace, [KeyRange::all()]);
            let snapshot = watcher.next().await;
            server.with(|server, now| feed(server, now, snapshot));
            let warnings = LogThrottle::default();
            let driver = StoreDriver { server: Arc::clone(&server), store, keyspace, warnings };
            tasks.spawn(TaskKind::long_running("zookeeper-store"), driver.run(watcher));
            Ok(Self { server, cluster, keyspace, tasks: tasks.clone() })
        })
    }

    #[must_use]
    pub fn keyspace(&self) -> KeyspaceId {
        self.keyspace
    }

    #[must_use]
    pub fn stats(&self) -> ServerStats {
        self.server.with(|server, _| server.stats())
    }

    async fn serve_io(&self, mut io: ConnectionIo) -> io::Result<()> {
        let mut first = [0; 4];
        timeout(WORD_TIMEOUT, io.read_exact(&mut first)).await??;
        // As a packet's length, four letters would be far above the limit.
        if !first.iter().all(u8::is_ascii_lowercase) {
            return connection::serve(&self.server, io, &first).await;
        }
        let respond = async {
            let word = String::from_utf8_lossy(&first);
            let text = four_letter_words::respond(&word, &self.server, &*self.cluster).await;
            io.write_all(text.as_bytes()).await?;
            io.shutdown().await?;
            // `echo ruok | nc` also sends a newline. Unread input would reset the connection.
            tokio::io::copy(&mut io, &mut tokio::io::sink()).await.map(drop)
        };
        timeout(WORD_TIMEOUT, respond).await?
    }
}

impl Front for ZooKeeperFront {
    fn serve(&self, connection: FrontConnection) -> BoxFuture<'static, ()> {
        let front = self.clone();
        Box::pin(async move {
            tokio::select! {
                biased;
                result = front.serve_io(connection.io) => if let Err(error) = result {
                    tracing::debug!(%error, "a ZooKeeper connection failed");
                },
                // The session survives, and its client continues on another member.
                () = front.tasks.cancelled() => {}
            }
        })
    }
}
