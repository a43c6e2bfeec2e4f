//! Benchmarks a saga of three HTTP requests on Restate, for comparison with
//! `cargo xtask bench-daemon sagas`.
//!
//! Its server is the package `@restatedev/restate-server` of npm:
//!
//! ```sh
//! npm install --prefix target @restatedev/restate-server
//! cargo run --release -- $(find target -name restate-server -size +10M)
//! ```

mod checkout;
mod load;
mod server;

use std::env;

use load::load;
use server::Server;

#[tokio::main]
async fn main() {
    let program = env::args().nth(1).expect("the path of restate-server");
    let service = checkout::start_service().await;
    let checkout = checkout::serve(service).await;
    let server = Server::start(&program).await;
    server.register(checkout).await;
    for (clients, count) in [(1, 500), (64, 15_000)] {
        let before = server.cpu_ms();
        let summary = load(server.ingress(), clients, count).await;
        let cpu_ms = (server.cpu_ms() - before) as f64 / count as f64;
        println!(
            "{clients} clients: {summary}, CPU {cpu_ms:.1} ms each, {} MiB",
            server.memory_mib()
        );
    }
}
