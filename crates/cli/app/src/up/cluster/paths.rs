//! Replaces the paths of this machine, so that every checkout applies the same app.

use std::path::{Path, PathBuf};

use synod_spec::{
    App, ConfigSource, Dockerfile, ImageSource, NODE_DIR, PROJECT_DIR, SecretSource, Service,
    TemplateSegment,
};

/// `daemon_dir` is the value of `${daemon.dir}`, if the manifest uses it.
pub(super) fn relocate(app: &mut App, project: &Path, daemon_dir: Option<&Path>) {
    let rebase = |path: &mut PathBuf| {
        let name = Path::new(path.file_name().unwrap_or_default());
        *path = Path::new(PROJECT_DIR).join(path.strip_prefix(project).unwrap_or(name));
    };
    let data_root = App::relocated_data_root(&app.name);
    let pinned = app.services.values().filter(|service| !service.is_portable());
    let pinned_data: Vec<_> = pinned.flat_map(Service::directories).collect();
    for service in super::portable_mut(app) {
        let shares_data = service.directories().any(|dir| pinned_data.contains(&dir));
        let shared = service.data.take_if(|_| shares_data);
        if let Some(dir) = daemon_dir {
            service.replace_directory(&dir.to_string_lossy(), NODE_DIR);
        }
        if let Some(TemplateSegment::Literal(start)) =
            service.data.as_mut().and_then(|data| data.segments.first_mut())
            && Path::new(start).starts_with(project)
            && !start.starts_with(NODE_DIR)
        {
            start
                .replace_range(..project.to_string_lossy().trim_end_matches('/').len(), &data_root);
        }
        service.data = shared.or(service.data.take());
        (service.dir, service.build, service.watch) = (PROJECT_DIR.into(), None, Vec::new());
        program_paths(service).into_iter().for_each(rebase);
    }
    if app.services.values().all(Service::is_relocated) {
        app.path = App::relocated_path(&app.name);
        value_paths(app).into_iter().for_each(rebase);
    }
}

fn program_paths(service: &mut Service) -> Vec<&mut PathBuf> {
    let image = service.container.as_mut().and_then(|container| container.image.as_mut());
    match image.map(|image| &mut image.source) {
        Some(ImageSource::Archive(path) | ImageSource::Layout { path, .. }) => vec![path],
        Some(ImageSource::Dockerfile(build)) => match &mut build.dockerfile {
            Dockerfile::Inline(_) => vec![&mut build.context],
            Dockerfile::Path(path) => vec![&mut build.context, path],
        },
        Some(ImageSource::Reference(_)) => Vec::new(),
        None => service.artifact.iter_mut().map(|artifact| &mut artifact.path).collect(),
    }
}

fn value_paths(app: &mut App) -> Vec<&mut PathBuf> {
    let mut paths = Vec::new();
    for config in app.configs.values_mut() {
        if let ConfigSource::File(path) = &mut config.source {
            paths.push(path);
        }
        paths.extend(config.profiles.values_mut().chain(&mut config.schema));
    }
    for source in app.secrets.values_mut() {
        if let SecretSource::File(path) = source {
            paths.push(path);
        }
    }
    paths
}
