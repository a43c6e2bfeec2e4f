//! Runs the test program in a container. The image is empty, and the program is mounted into it.

use std::fs;
use std::path::Path;

use serde_json::json;

/// A container's mount of the round's `/proc`, where the program finds its outer pid.
const OUTER_PROC: &str = "/outer-proc";
const EMPTY_LAYER: [u8; 1024] = [0; 1024];
const EMPTY_LAYER_DIGEST: &str =
    "sha256:5f70bf18a086007016e948b04aed3b82103a36bea41755b6cddfaf10ace3c6ef";

/// Writes the image to `image/` in the round's directory, in the format of `docker save`.
pub(super) fn write_image(round_dir: &Path) -> anyhow::Result<()> {
    let dir = round_dir.join("image");
    let config = json!({
        "os": "linux",
        "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
        "rootfs": { "type": "layers", "diff_ids": [EMPTY_LAYER_DIGEST] },
    });
    fs::create_dir_all(&dir)?;
    fs::write(dir.join("layer"), EMPTY_LAYER)?;
    fs::write(dir.join("config"), config.to_string())?;
    Ok(fs::write(dir.join("manifest.json"), r#"[{"Config": "config", "Layers": ["layer"]}]"#)?)
}

/// Returns the manifest keys that make a service a container, with further `volumes`.
pub(super) fn manifest_keys(program: &str, journal_env: &str, volumes: &str) -> String {
    let lib64 = if Path::new("/lib64").exists() { r#"volumes."/lib64" = "/lib64:ro""# } else { "" };
    format!(
        r#"image = "oci:../image"
resources = {{ memory = "256MiB", pids = 64 }}
env.{journal_env} = "/journal"
volumes."../journal" = "/journal"
volumes."../bin/{program}" = "/bin/{program}:ro"
volumes."/proc" = "{OUTER_PROC}:ro"
volumes."/lib" = "/lib:ro"
{lib64}
{volumes}"#
    )
}

/// Returns this process's id in the round's namespace, if it runs in a container.
pub(super) fn outer_pid() -> Option<u32> {
    fs::read_link(Path::new(OUTER_PROC).join("self")).ok()?.to_str()?.parse().ok()
}
