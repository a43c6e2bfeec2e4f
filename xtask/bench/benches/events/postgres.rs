//! A minimal PostgreSQL client that inserts into an outbox table with a prepared statement.

use crate::BODY_LEN;
use crate::connection::BufferedConnection;

const CREATE_TABLE: &str = "CREATE TABLE IF NOT EXISTS outbox \
    (position bigserial PRIMARY KEY, at timestamptz NOT NULL DEFAULT now(), body text NOT NULL)";
const INSERT: &str = "INSERT INTO outbox (body) VALUES ($1) RETURNING position";

pub(crate) struct PostgresClient {
    connection: BufferedConnection,
    insert_messages: Vec<u8>,
    is_prepared: bool,
}

impl PostgresClient {
    /// Connects as `postgres`, with trust authentication.
    pub(crate) async fn open(address: &str) -> Self {
        let mut connection = BufferedConnection::open(address).await;
        let mut startup_message = 196_608_u32.to_be_bytes().to_vec();
        startup_message.extend(b"user\0postgres\0database\0postgres\0\0");
        let mut framed = (startup_message.len() as u32 + 4).to_be_bytes().to_vec();
        framed.extend(startup_message);
        connection.send(&framed).await;
        let mut this = Self { connection, insert_messages: Vec::new(), is_prepared: false };
        this.read_until_ready().await;
        let mut bind = b"\0insert\0".to_vec();
        bind.extend([0, 0, 0, 1]);
        bind.extend((BODY_LEN as u32).to_be_bytes());
        bind.extend([b'x'; BODY_LEN]);
        bind.extend([0, 0]);
        this.insert_messages =
            [message(b'B', &bind), message(b'E', b"\0\0\0\0\0"), message(b'S', b"")].concat();
        this
    }

    pub(crate) async fn create_table(&mut self) {
        self.connection.send(&message(b'Q', format!("{CREATE_TABLE}\0").as_bytes())).await;
        self.read_until_ready().await;
    }

    pub(crate) async fn publish(&mut self) {
        if !self.is_prepared {
            let parse = message(b'P', format!("insert\0{INSERT}\0\0\0").as_bytes());
            self.connection.send(&[parse, message(b'S', b"")].concat()).await;
            self.read_until_ready().await;
            self.is_prepared = true;
        }
        self.connection.send(&self.insert_messages).await;
        self.read_until_ready().await;
    }

    /// Reads messages up to `ReadyForQuery` (`Z`), and panics on an `ErrorResponse` (`E`).
    async fn read_until_ready(&mut self) {
        let next = |bytes: &[u8]| {
            let head: [u8; 5] = bytes.get(..5)?.try_into().ok()?;
            let len = 1 + u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
            let body = bytes.get(5..len)?;
            assert!(head[0] != b'E', "{}", String::from_utf8_lossy(body));
            Some((head[0], len))
        };
        while self.connection.receive(next).await != b'Z' {}
    }
}

fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    let mut bytes = vec![kind];
    bytes.extend((body.len() as u32 + 4).to_be_bytes());
    bytes.extend(body);
    bytes
}
