//! The servers that can be asked, by one interface.

use crate::nats::Nats;
use crate::postgres::Postgres;
use crate::redis::Redis;
use crate::synod::Synod;

/// Where to publish.
pub(crate) struct Target {
    kind: String,
    address: String,
    secret: String,
}

pub(crate) enum Kind {
    Nats(Nats),
    Postgres(Postgres),
    Redis(Redis),
    Synod(Synod),
}

impl Target {
    pub(crate) fn new(kind: &str, address: &str, secret: &str) -> Self {
        Self { kind: kind.into(), address: address.into(), secret: secret.into() }
    }

    /// Makes what events go to, unless it is there.
    pub(crate) async fn prepare(&self) {
        match self.publisher(0).await {
            Kind::Nats(mut nats) => nats.create_stream().await,
            Kind::Postgres(mut postgres) => postgres.create_table().await,
            Kind::Redis(_) | Kind::Synod(_) => {}
        }
    }

    pub(crate) async fn publisher(&self, nth: usize) -> Kind {
        match self.kind.as_str() {
            "nats" => Kind::Nats(Nats::open(&self.address, nth).await),
            "postgres" => Kind::Postgres(Postgres::open(&self.address).await),
            "redis" => Kind::Redis(Redis::open(&self.address).await),
            "synod" => Kind::Synod(Synod::open(&self.address, &self.secret, nth).await),
            other => panic!("there is no server `{other}`"),
        }
    }
}

impl Kind {
    /// Publishes an event, and returns when it is durable.
    pub(crate) async fn publish(&mut self) {
        match self {
            Self::Nats(nats) => nats.publish().await,
            Self::Postgres(postgres) => postgres.publish().await,
            Self::Redis(redis) => redis.publish().await,
            Self::Synod(synod) => synod.publish().await,
        }
    }

    /// Reads events from the first one on, and answers how many there were, at most `count`.
    pub(crate) async fn replay(&mut self, count: usize) -> usize {
        match self {
            Self::Nats(nats) => nats.replay(count).await,
            Self::Postgres(_) => panic!("an outbox is not replayed"),
            Self::Redis(redis) => redis.replay(count).await,
            Self::Synod(synod) => synod.replay(count).await,
        }
    }
}
