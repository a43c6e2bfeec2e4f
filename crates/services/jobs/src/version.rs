//! The version of a job: a digest of everything that a running process depends on.
//!
//! The instance count, placement, dependencies and restart policy only concern the control plane, so changing
//! them restarts nothing. The digest includes the build's output but not its command, and the
//! content of an image or artifact but not its name. Published ports only concern the gateway.
//!
//! Versions are stored. If a release computed them differently, the first `up` after the upgrade
//! would restart every instance and rerun every finished task. The digest therefore always uses
//! format 1, and includes later fields only if they are set.

use synod_base::Digest;
use synod_spec::{Container, Health, Port, Resources, Service};

use crate::format::HasRepr;
use crate::keys::CorruptValueError;

/// Computes the version of `spec` with the build fingerprint `build` and the digest of its bound
/// configurations and secrets.
pub(crate) fn version(
    spec: &Service,
    build: Option<&str>,
    values_digest: Option<&str>,
) -> Result<String, CorruptValueError> {
    // Destructured exhaustively, so that a new manifest field must be handled here.
    let Service {
        name: _,
        kind,
        run,
        dir,
        data,
        build: _,
        instances: _,
        ports,
        needs: _,
        env,
        env_files,
        files,
        reload,
        user,
        watch: _,
        close_stdin,
        merge_otel_env,
        health,
        restart: _,
        stop,
        update_order: _,
        update_parallel: _,
        rollout: _,
        autoscale: _,
        schedule: _,
        singleton,
        resilience: _,
        container,
        artifact,
        resources,
        place: _,
        external: _,
        consul: _,
    } = spec;
    let corrupt = |error: serde_json::Error| CorruptValueError {
        key: spec.name.clone(),
        reason: error.to_string(),
    };
    let fields = [
        ("kind", to_json(kind)),
        ("run", to_json(run)),
        ("dir", to_json(dir)),
        ("ports", to_json(&without_publish(ports))),
        ("env", to_json(env)),
        ("health", to_json(&health_in_format_1(health))),
        ("stop", to_json(stop)),
    ];
    let added = [
        data.as_ref().map(|data| ("data", to_json(data))),
        (!env_files.is_empty()).then(|| ("env_file", to_json(env_files))),
        user.as_ref().map(|user| ("user", to_json(user))),
        close_stdin.then(|| ("stdin", to_json(close_stdin))),
        (!files.is_empty()).then(|| ("files", to_json(files))),
        (!files.is_empty()).then(|| ("reload", to_json(reload))),
        values_digest.map(|digest| ("values", Ok(digest.to_owned()))),
        container.as_deref().map(|container| {
            ("container", to_json(&Container { image: None, ..container.clone() }))
        }),
        spec.image().map(|image| ("image", to_json(&image.digest))),
        artifact.as_ref().map(|artifact| ("artifact", to_json(&artifact.digest))),
        (*resources != Resources::default()).then(|| ("resources", to_json(resources))),
        merge_otel_env.then(|| ("merge_otel_env", to_json(merge_otel_env))),
        singleton.then(|| ("singleton", to_json(singleton))),
    ];
    let fields = fields.into_iter().chain(added.into_iter().flatten());
    let fields = fields.map(|(name, text)| Ok((name, text.map_err(corrupt)?)));
    let fields: Vec<(&str, String)> = fields.collect::<Result<_, CorruptValueError>>()?;
    let mut digest = Digest::default();
    digest.add(&serde_json::to_vec(&(fields, build)).map_err(corrupt)?);
    let mut text = digest.to_string();
    text.truncate(16);
    Ok(text)
}

/// Clears the flag for an explicit probe interval, which release 0.1.0 did not store.
fn health_in_format_1(health: &Health) -> Health {
    let mut health = health.clone();
    let Health { ready, live, start } = &mut health;
    [ready, live, start].into_iter().flatten().for_each(|probe| probe.interval_is_explicit = false);
    health
}

fn without_publish(ports: &[Port]) -> Vec<Port> {
    ports.iter().map(|port| Port { publish: Vec::new(), ..port.clone() }).collect()
}

fn to_json<T: HasRepr>(value: &T) -> serde_json::Result<String> {
    serde_json::to_string(&value.to_repr())
}

/// Returns the fields in which two specs differ, in manifest order.
pub(crate) fn changed_fields(old: &Service, new: &Service) -> Vec<String> {
    let Service {
        name,
        kind,
        run,
        dir,
        data,
        build,
        instances,
        ports,
        needs,
        env,
        env_files,
        files,
        reload,
        user,
        watch,
        close_stdin,
        merge_otel_env,
        health,
        restart,
        stop,
        update_order,
        update_parallel,
        rollout,
        autoscale,
        schedule,
        singleton,
        resilience,
        container,
        artifact,
        resources,
        place,
        external,
        consul,
    } = old;
    if external.is_some() != new.external.is_some() {
        return vec!["external".to_owned()];
    }
    let same_ports = without_publish(ports) == without_publish(&new.ports);
    let fields = [
        ("name", *name != new.name),
        ("kind", *kind != new.kind || place.per_node != new.place.per_node),
        ("consul", *external != new.external || *consul != new.consul),
        ("run", *run != new.run),
        ("dir", *dir != new.dir),
        ("data", *data != new.data),
        ("build", *build != new.build),
        ("instances", *instances != new.instances || *autoscale != new.autoscale),
        ("ports", !same_ports),
        ("publish", same_ports && *ports != new.ports),
        ("needs", *needs != new.needs),
        ("env", *env != new.env),
        ("env_file", *env_files != new.env_files),
        ("files", *files != new.files),
        ("reload", *reload != new.reload),
        ("user", *user != new.user),
        ("watch", *watch != new.watch),
        ("stdin", *close_stdin != new.close_stdin),
        ("health", *health != new.health),
        ("restart", *restart != new.restart),
        ("stop", *stop != new.stop),
        (
            "update",
            *update_order != new.update_order
                || *update_parallel != new.update_parallel
                || *rollout != new.rollout,
        ),
        ("schedule", *schedule != new.schedule),
        ("singleton", *singleton != new.singleton),
        ("retry", resilience.retry != new.resilience.retry),
        ("deadline", resilience.deadline != new.resilience.deadline),
        ("breaker", resilience.breaker != new.resilience.breaker),
        ("balance", resilience.balance != new.resilience.balance),
        ("artifact", *artifact != new.artifact),
        ("resources", *resources != new.resources),
        ("place", place.require != new.place.require || place.spread != new.place.spread),
        ("architecture", place.architecture != new.place.architecture),
        ("merge_otel_env", *merge_otel_env != new.merge_otel_env),
    ];
    let container_fields = match (container, &new.container) {
        (Some(old), Some(new)) => compare_containers(old, new),
        (Some(only), None) | (None, Some(only)) => {
            let sandbox_key = if only.meshed { "mesh" } else { "isolate" };
            vec![(if only.image.is_some() { "image" } else { sandbox_key }, true)]
        }
        (None, None) => Vec::new(),
    };
    let fields = fields.into_iter().chain(container_fields);
    fields.filter(|(_, differs)| *differs).map(|(name, _)| name.to_owned()).collect()
}

/// Returns each manifest key of a container, and whether its value differs.
fn compare_containers(old: &Container, new: &Container) -> Vec<(&'static str, bool)> {
    let Container {
        image,
        entrypoint,
        workdir,
        mounts,
        network,
        hostname,
        aliases,
        hosts,
        cap_add,
        cap_drop,
        read_only,
        without_init,
        without_discovery_env,
        shm_size,
        ulimits,
        meshed,
    } = old;
    vec![
        ("image", *image != new.image),
        ("entrypoint", *entrypoint != new.entrypoint),
        ("workdir", *workdir != new.workdir),
        ("volumes", *mounts != new.mounts),
        ("network", *network != new.network),
        ("hostname", *hostname != new.hostname),
        ("aliases", *aliases != new.aliases),
        ("hosts", *hosts != new.hosts),
        ("cap_add", *cap_add != new.cap_add),
        ("cap_drop", *cap_drop != new.cap_drop),
        ("read_only", *read_only != new.read_only),
        ("init", *without_init != new.without_init),
        ("discovery_env", *without_discovery_env != new.without_discovery_env),
        ("shm_size", *shm_size != new.shm_size),
        ("mesh", *meshed != new.meshed),
        ("ulimits", *ulimits != new.ulimits),
    ]
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use synod_manifest::{ManifestOptions, parse};

    use super::*;

    fn container(from: &str, to: &str, digest: &str) -> Service {
        let text = "app = 'a'\n[service.db]\nimage = 'pg:17'\nvolumes.rows = '/rows'\n\
                    resources.pids = 9\nports.sql = { port = 1, publish = 80 }";
        let app = parse(&text.replace(from, to), Path::new("/app.toml"), &Default::default());
        let mut service = app.unwrap().services.remove("db").unwrap();
        service.image_mut().unwrap().digest = Some(digest.to_owned());
        service
    }

    #[test]
    fn image_counts_by_digest_and_publish_does_not_count() {
        let old = container("", "", "a");
        let version = |spec: &Service| version(spec, None, None).unwrap();
        for (from, to, digest, field, restarts) in [
            ("", "", "b", "image", true),
            ("pg:17", "pg:latest", "a", "image", false),
            ("80", "81", "a", "publish", false),
            ("port = 1", "port = 2", "a", "ports", true),
            ("/rows", "/other", "a", "volumes", true),
            ("9", "10", "a", "resources", true),
            ("9", "9\nmerge_otel_env = true", "a", "merge_otel_env", true),
        ] {
            let new = container(from, to, digest);
            assert_eq!(changed_fields(&old, &new), [field]);
            assert_eq!(version(&old) != version(&new), restarts, "{field}");
        }
    }

    /// The expected versions come from release 50ea954. Changing one restarts every instance after
    /// an upgrade.
    #[test]
    fn versions_match_first_release() {
        let text = r#"
            app = "shop"
            [service.web]
            run = ["./web", "--port", "${instance.port}"]
            build = "make"
            ports = { http = "auto", admin = 9090 }
            needs = ["seed"]
            env = { STOCK = "${service.web.url}" }
            [service.worker]
            run = "./worker"
            [service.seed]
            kind = "task"
            run = "./seed"
        "#;
        let app = parse(text, Path::new("/srv/app.toml"), &ManifestOptions::default()).unwrap();
        let version = |name: &str, build| version(&app.services[name], build, None).unwrap();
        let versions = [
            version("web", None),
            version("web", Some("b1")),
            version("worker", None),
            version("seed", None),
        ];
        assert_eq!(
            versions,
            ["6c5ddfb97c174780", "9843299ec6b5ace4", "dc197ace987edd85", "18f8f64ee20edeb5"]
        );
    }
}
