//! Builds Synod's OCI image without a container engine.
//!
//! The only layer has the program, and this machine's C library, CA roots and time zones.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::bail;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::{VERSION, output, write_file};

const PROGRAM: &str = "usr/local/bin/synod";
const CA_ROOTS: &str = "/etc/ssl/certs/ca-certificates.crt";
const TIME_ZONES: &str = "/usr/share/zoneinfo";
/// Debian's licence files for the copied libraries and data.
const LICENCES: [&str; 5] = [
    "/usr/share/common-licenses",
    "/usr/share/doc/ca-certificates/copyright",
    "/usr/share/doc/libc6/copyright",
    "/usr/share/doc/libgcc-s1/copyright",
    "/usr/share/doc/tzdata/copyright",
];

/// Writes an OCI archive. The same inputs give the same digest.
pub(super) fn build(program: &Path, copyright: &str, archive: &Path) -> anyhow::Result<()> {
    let stage = tempfile::tempdir()?;
    let [files, layer, layout] = ["files", "layer", "layout"].map(|name| stage.path().join(name));
    stage_files(program, copyright, &files)?;
    pack(&files, &layer)?;
    let config = config(&sha256(&fs::read(&layer)?))?;
    output(Command::new("gzip").args(["-3", "--no-name"]).arg(&layer))?;
    let layer = fs::read(layer.with_extension("gz"))?;

    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": add_blob(&layout, "config.v1+json", config.to_string().as_bytes())?,
        "layers": [add_blob(&layout, "layer.v1.tar+gzip", &layer)?],
    });
    let mut entry = add_blob(&layout, "manifest.v1+json", manifest.to_string().as_bytes())?;
    entry["annotations"] =
        json!({ "org.opencontainers.image.ref.name": format!("localhost/synod:{VERSION}") });
    let index = json!({ "schemaVersion": 2, "manifests": [entry] });
    fs::write(layout.join("index.json"), index.to_string())?;
    fs::write(layout.join("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#)?;
    pack(&layout, archive)
}

fn stage_files(program: &Path, copyright: &str, root: &Path) -> anyhow::Result<()> {
    write_file(&root.join(PROGRAM), &fs::read(program)?, 0o755)?;
    output(Command::new("strip").arg("--strip-debug").arg(root.join(PROGRAM)))?;
    for (path, text) in [
        ("etc/group", "synod:x:65532:\n"),
        ("etc/passwd", "synod:x:65532:65532::/var/lib/synod:/sbin/nologin\n"),
        ("usr/share/doc/synod/copyright", copyright),
    ] {
        write_file(&root.join(path), text.as_bytes(), 0o644)?;
    }
    // ldd fails for a static program, which needs no library.
    let linked = String::from_utf8(Command::new("ldd").arg(program).output()?.stdout)?;
    let libraries = linked.split_whitespace().filter(|word| word.starts_with('/'));
    let licences = LICENCES.into_iter().filter(|path| Path::new(path).exists());
    let copied = libraries.chain(licences).chain([CA_ROOTS]);
    output(Command::new("cp").args(["--parents", "-RL"]).args(copied).arg(root))?;
    output(Command::new("cp").args(["--parents", "-RP", TIME_ZONES]).arg(root))?;
    output(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(root))?;
    output(Command::new("mkdir").arg("--mode=1777").arg(root.join("tmp")))?;
    Ok(())
}

fn config(layer_digest: &str) -> anyhow::Result<Value> {
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => bail!("cannot build an image for {other}"),
    };
    Ok(json!({
        "os": "linux",
        "architecture": architecture,
        "config": {
            "Entrypoint": [format!("/{PROGRAM}")],
            "Env": ["PATH=/usr/local/bin"],
            "Labels": { "org.opencontainers.image.version": VERSION },
            "User": "65532:65532",
        },
        "history": [{ "created_by": "cargo xtask package" }],
        "rootfs": { "type": "layers", "diff_ids": [layer_digest] },
    }))
}

fn pack(dir: &Path, archive: &Path) -> anyhow::Result<()> {
    let fixed = ["--sort=name", "--mtime=@0", "--owner=0", "--group=0", "--numeric-owner"];
    let mut tar = Command::new("tar");
    tar.args(fixed).args([r"--transform=s,^\./,,S", "-cf"]).arg(archive);
    output(tar.arg("-C").arg(dir).arg(".")).map(drop)
}

/// Stores a blob and returns its descriptor.
fn add_blob(layout: &Path, kind: &str, bytes: &[u8]) -> anyhow::Result<Value> {
    let digest = sha256(bytes);
    write_file(&layout.join("blobs").join(digest.replace(':', "/")), bytes, 0o644)?;
    let media_type = format!("application/vnd.oci.image.{kind}");
    Ok(json!({ "mediaType": media_type, "digest": digest, "size": bytes.len() }))
}

fn sha256(bytes: &[u8]) -> String {
    let digits: Vec<_> = Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect();
    format!("sha256:{}", digits.concat())
}
