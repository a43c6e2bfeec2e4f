//! The `synod` binary. It runs as the command line, the daemon, the gateway, a cluster member or a shim.

use std::process::ExitCode;

use mimalloc::MiMalloc;

/// A store holds millions of small values that move between threads. The system allocator needs a third
/// more memory for them.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() -> ExitCode {
    // The shim must stay single-threaded, so it starts before anything else.
    if std::env::args_os().nth(1).is_some_and(|word| word == "shim") {
        return synod_shim::main();
    }
    if std::env::args_os().nth(1).is_some_and(|word| word == synod_container::HELPER_COMMAND) {
        return synod_container::helper_main();
    }
    if std::env::args_os().nth(1).is_some_and(|word| word == synod_images::HELPER_COMMAND) {
        return synod_images::helper_main();
    }
    synod_cli::main()
}
