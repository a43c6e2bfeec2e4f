//! A minimal equivalent of `synod shim`, which the agent's tests run.

use std::process::ExitCode;

fn main() -> ExitCode {
    synod_shim::main()
}
