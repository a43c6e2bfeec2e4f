//! Validates the containers and artifacts of a request, whose names and digests become paths.

use std::path::{Component, Path};

use synod_rest::{Problem, ProblemKind};
use synod_spec::{App, Mount, MountSource, Service};

use super::check_name;

pub(super) fn check(service: &Service) -> Result<(), String> {
    if service.image().is_some() && service.artifact.is_some() {
        return Err("an image cannot be combined with an artifact".to_owned());
    }
    if let Some(digest) = service.digests().find(|digest| !is_digest(digest)) {
        return Err(format!("{digest:?} is not a SHA-256 digest"));
    }
    if service.ports.iter().flat_map(|port| &port.publish).any(|address| address.port() == 0) {
        return Err("port 0 cannot be published".to_owned());
    }
    if let Some(volume) = service.exclusive_volumes().next().filter(|_| service.instances > 1) {
        return Err(format!(
            "several instances cannot write to volume {volume:?} unless it is shared"
        ));
    }
    service.mounts().iter().try_for_each(|mount| check_mount(service, mount))
}

/// Checks that every image and artifact has a digest. A plan does not need them.
pub(crate) fn check_resolved(app: &App) -> Result<(), Problem> {
    for (name, service) in &app.services {
        let needs_digest = service.image().is_some() || service.artifact.is_some();
        if needs_digest && service.digests().next().is_none() {
            let detail = format!(
                "the image or artifact of service {name} has no digest; the daemon does not pull \
                 or pack, so apply the app with `synod up`"
            );
            return Err(Problem::new(ProblemKind::InvalidBody, detail));
        }
    }
    Ok(())
}

fn check_mount(service: &Service, Mount { source, target, .. }: &Mount) -> Result<(), String> {
    let path = Path::new(target);
    let has_parent_dir = path.components().any(|part| part == Component::ParentDir);
    if !path.is_absolute() || path.parent().is_none() || has_parent_dir {
        return Err(format!("the mount target {target:?} must be a path below /, without .."));
    }
    match source {
        MountSource::Bind(path) if !path.is_absolute() => {
            Err(format!("the bind mount at {target:?} needs an absolute path"))
        }
        MountSource::File(name) if !service.files.contains_key(name) => {
            Err(format!("the mounted file {name:?} is not in `files`"))
        }
        MountSource::Volume { name, .. } => check_name("volume", name),
        _ => Ok(()),
    }
}

fn is_digest(text: &str) -> bool {
    let hex = text.strip_prefix("sha256:").unwrap_or_default();
    hex.len() == 64 && hex.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_digests_and_mounts_are_refused() {
        let text = include_str!("../../../../core/manifest/testdata/containers.toml");
        let app = synod_manifest::parse(text, "/app.toml".as_ref(), &Default::default()).unwrap();
        assert_eq!(app.services.values().try_for_each(check), Ok(()));
        assert!(check_resolved(&app).is_err());
        let mut db = app.services["db"].clone();
        for (source, target) in [
            (MountSource::Anonymous, "/"),
            (MountSource::Anonymous, "/a/../b"),
            (MountSource::Bind("src".into()), "/a"),
            (MountSource::File("key".into()), "/a"),
            (MountSource::Volume { name: "../a".into(), shared: true }, "/a"),
        ] {
            let mount = Mount { source, target: target.into(), read_only: false };
            assert!(check_mount(&db, &mount).is_err(), "{mount:?}");
        }
        db.image_mut().unwrap().digest = Some("sha256:../a".into());
        assert!(check(&db).unwrap_err().contains("digest"));
    }
}
