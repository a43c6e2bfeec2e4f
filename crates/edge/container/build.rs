//! Compiles the containers' init process, which the crate embeds.

use std::path::PathBuf;
use std::{env, fs};

const FLAGS: &str = "-Os -s -static -nostdlib -ffreestanding -fno-pie -fno-stack-protector \
    -fno-asynchronous-unwind-tables -fno-lto";

fn main() {
    println!("cargo::rerun-if-changed=src/init.c");
    let output = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR")).join("init");
    if !matches!(env::var("CARGO_CFG_TARGET_ARCH").as_deref(), Ok("aarch64" | "x86_64")) {
        // The rest of Synod still builds, and reports that it cannot run containers.
        return fs::write(output, "").expect("OUT_DIR is writable");
    }
    let mut compiler = cc::Build::new().pic(false).get_compiler().to_command();
    compiler.args(FLAGS.split(' ')).arg("src/init.c").arg("-o").arg(output);
    assert!(compiler.status().is_ok_and(|status| status.success()), "{compiler:?} failed");
}
