//! The serialization of containers, artifacts and resource limits.

use std::collections::BTreeMap;
use std::path::PathBuf;

use synod_spec::{
    Artifact, Container, Dockerfile, DockerfileBuild, Image, ImageSource, Mount, MountSource,
    NetworkMode, NodePull, Resources, Template,
};

use super::{fields, variants, words};

fields!(Container {
    network: NetworkMode,
} optional {
    image: Option<Image>,
    entrypoint: Option<Vec<Template>>,
    workdir: Option<String>,
    mounts: Vec<Mount>,
    hostname: Option<String>,
    aliases: Vec<String>,
    hosts: BTreeMap<String, String>,
    cap_add: Vec<String>,
    cap_drop: Vec<String>,
    read_only: bool,
    without_init: bool,
    without_discovery_env: bool,
    shm_size: Option<u64>,
    ulimits: BTreeMap<String, (i64, i64)>,
    meshed: bool,
});

words!(NetworkMode {
    Host = "host",
    None = "none",
    Private = "private",
});

fields!(Image {
    source: ImageSource,
    digest: Option<String>,
} optional {
    platform: Option<String>,
    inherits_health: bool,
    inherits_stop_signal: bool,
    node_pull: Option<NodePull>,
});

fields!(NodePull {} optional { login: Option<String> });

variants!(ImageSource {
    Archive(path: PathBuf),
    Dockerfile(build: DockerfileBuild),
    Layout { path: PathBuf, tag: Option<String> },
    Reference(name: String),
});

fields!(DockerfileBuild {
    context: PathBuf,
    dockerfile: Dockerfile,
} optional {
    target: Option<String>,
    args: BTreeMap<String, Template>,
    tag: Option<String>,
});

variants!(Dockerfile { Inline(text: String), Path(path: PathBuf) });

fields!(Mount { source: MountSource, target: String } optional { read_only: bool });

variants!(MountSource {
    Anonymous,
    Bind(path: PathBuf),
    File(name: String),
    Tmpfs { size: Option<u64> },
    Volume { name: String, shared: bool },
});

fields!(Artifact { path: PathBuf, digest: Option<String> });

fields!(Resources {} optional {
    memory: Option<u64>,
    cpu_millis: Option<u32>,
    pids: Option<u32>,
});

#[cfg(test)]
mod tests {
    use serde_json::json;
    use synod_spec::App;

    use crate::format::{HasRepr, required_format};

    fn parse(text: &str) -> App {
        synod_manifest::parse(text, "/app.toml".as_ref(), &Default::default()).unwrap()
    }

    #[test]
    fn stored_form_is_stable() {
        let app = parse(include_str!("../../../../core/manifest/testdata/containers.toml"));
        let stored = json!(app.to_repr());
        let db = &stored["services"]["db"];
        let image = json!({
            "source": { "reference": "postgres:17" },
            "digest": null,
            "inherits_health": true,
            "inherits_stop_signal": true,
        });
        let volume = json!({ "volume": { "name": "pgdata", "shared": false } });
        let mounts = json!([{ "source": volume, "target": "/data" }]);
        assert_eq!(
            db["container"],
            json!({ "network": "private", "image": image, "mounts": mounts })
        );
        assert_eq!(db["resources"], json!({ "memory": 1 << 30, "cpu_millis": 1500 }));
        assert_eq!(db["ports"][0]["publish"], json!(["127.0.0.1:5432"]));
        assert_eq!(App::from_repr(serde_json::from_value(stored).unwrap()), app);
    }

    #[test]
    fn each_new_key_needs_format_6() {
        let format =
            |line| required_format(&parse(&format!("app = 'a'\n[service.s]\nrun = 'x'\n{line}")));
        assert_eq!(format("restart.when = 'always'"), 1);
        for line in [
            "artifact = 'dist'",
            "health.live = ['true']",
            "image = 'x'",
            "isolate = 'sandbox'",
            "ports.http.publish = 80",
            "resources.pids = 9",
            "merge_otel_env = true",
            "restart.when = 'never'",
            "stop.signal = 'PWR'",
        ] {
            assert_eq!(format(line), 6, "{line}");
        }
    }
}
