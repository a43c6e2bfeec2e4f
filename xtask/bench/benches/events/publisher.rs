//! A common interface over the clients of all servers.

use crate::nats::NatsClient;
use crate::postgres::PostgresClient;
use crate::redis::RedisClient;
use crate::synod::SynodPublisher;

/// The server to publish to.
pub(crate) struct TargetServer {
    kind: String,
    address: String,
    secret: String,
}

pub(crate) enum BenchPublisher {
    Nats(NatsClient),
    Postgres(PostgresClient),
    Redis(RedisClient),
    Synod(SynodPublisher),
}

impl TargetServer {
    pub(crate) fn new(kind: &str, address: &str, secret: &str) -> Self {
        Self { kind: kind.into(), address: address.into(), secret: secret.into() }
    }

    /// Creates the stream or table if it does not exist.
    pub(crate) async fn prepare(&self) {
        match self.publisher(0).await {
            BenchPublisher::Nats(mut nats) => nats.create_stream().await,
            BenchPublisher::Postgres(mut postgres) => postgres.create_table().await,
            BenchPublisher::Redis(_) | BenchPublisher::Synod(_) => {}
        }
    }

    pub(crate) async fn publisher(&self, index: usize) -> BenchPublisher {
        match self.kind.as_str() {
            "nats" => BenchPublisher::Nats(NatsClient::open(&self.address, index).await),
            "postgres" => BenchPublisher::Postgres(PostgresClient::open(&self.address).await),
            "redis" => BenchPublisher::Redis(RedisClient::open(&self.address).await),
            "synod" => BenchPublisher::Synod(
                SynodPublisher::open(&self.address, &self.secret, index).await,
            ),
            other => panic!("unknown server kind `{other}`"),
        }
    }
}

impl BenchPublisher {
    /// Publishes an event, and returns when it is durable.
    pub(crate) async fn publish(&mut self) {
        match self {
            Self::Nats(nats) => nats.publish().await,
            Self::Postgres(postgres) => postgres.publish().await,
            Self::Redis(redis) => redis.publish().await,
            Self::Synod(synod) => synod.publish().await,
        }
    }

    /// Reads up to `count` events from the start, and returns the number read.
    pub(crate) async fn replay(&mut self, count: usize) -> usize {
        match self {
            Self::Nats(nats) => nats.replay(count).await,
            Self::Postgres(_) => panic!("the Postgres benchmark does not support replay"),
            Self::Redis(redis) => redis.replay(count).await,
            Self::Synod(synod) => synod.replay(count).await,
        }
    }
}
