//! The settings that a service takes from its image, where the control plane must know them.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use synod_oci::{HealthCommand, Healthcheck, ImageConfig};
use synod_spec::{Mount, MountSource, Probe, ProbeAction, Service, resolve_path};
use synod_sys::signal::Signal;

/// Docker's interval during the start period.
const START_INTERVAL: Duration = Duration::from_secs(5);

/// Applies the image's health check, stop signal and volumes. A second call changes nothing.
pub(super) fn apply(service: &mut Service, config: &ImageConfig) -> Result<()> {
    let Some(container) = &mut service.container else { return Ok(()) };
    let Some(image) = &container.image else { return Ok(()) };
    if let Some(check) = config.healthcheck.as_ref().filter(|_| image.inherits_health) {
        service.health.ready = Some(readiness_probe(check));
    }
    if let Some(signal) = config.stop_signal.as_ref().filter(|_| image.inherits_stop_signal) {
        service.stop.signal = signal_name(signal).with_context(|| {
            format!(
                "the image's stop signal {signal:?} is unknown; set service.{}.stop.signal",
                service.name
            )
        })?;
    }
    for volume in &config.volumes {
        let path = resolve_path(Path::new("/"), volume);
        if path.parent().is_some()
            && container.mounts.iter().all(|it| Path::new(&it.target) != path)
        {
            let target = path.display().to_string();
            container.mounts.push(Mount {
                source: MountSource::Anonymous,
                target,
                read_only: false,
            });
        }
    }
    Ok(())
}

/// Converts a health check, within the ranges that a manifest allows.
fn readiness_probe(check: &Healthcheck) -> Probe {
    let clamp = |duration: Duration, min_ms| {
        Duration::from_millis(duration.as_millis().clamp(min_ms, 3_600_000) as u64)
    };
    let interval = if check.start_period.is_zero() {
        check.interval
    } else {
        check.interval.min(START_INTERVAL)
    };
    Probe {
        action: match check.command.clone() {
            HealthCommand::Args(args) => ProbeAction::ExecArgs { args },
            HealthCommand::Shell(command) => ProbeAction::Exec { command },
        },
        interval: clamp(interval, 10),
        interval_is_explicit: false,
        timeout: clamp(check.timeout, 1),
        failure_threshold: check.retries.min(1000),
        grace: clamp(check.start_period, 0),
    }
}

/// Converts a name or number to a name without `SIG`.
fn signal_name(text: &str) -> Option<String> {
    let name = match text.parse() {
        Ok(number @ 34..) => format!("RTMIN+{}", number - 34),
        Ok(number) => Signal::new(number)?.to_string(),
        Err(_) => text.to_ascii_uppercase(),
    };
    Signal::parse(&name).map(|_| name.trim_start_matches("SIG").to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(settings: &str) -> Service {
        let config = br#"{"rootfs":{},"config":{"StopSignal":"3","Volumes":{"/data/":{}},
            "Healthcheck":{"Test":["CMD","check"]}}}"#;
        let manifest = format!("app = 'shop'\n[service.db]\nimage = 'db'\n{settings}");
        let app =
            synod_manifest::parse(&manifest, Path::new("/shop/app.toml"), &Default::default());
        let mut service = app.unwrap().services["db"].clone();
        for _ in 0..2 {
            apply(&mut service, &ImageConfig::parse(config).unwrap()).unwrap();
        }
        service
    }

    #[test]
    fn the_image_supplies_only_what_the_manifest_omits() {
        let db = resolved("");
        assert!(
            matches!(db.mounts(), [Mount { source: MountSource::Anonymous, target, .. }] if target == "/data")
        );
        assert_eq!(db.stop.signal, "QUIT");
        assert_eq!(
            db.health.ready.unwrap().action,
            ProbeAction::ExecArgs { args: vec!["check".into()] }
        );

        let db = resolved("stop.signal = 'TERM'\nhealth.ready = 'none'\nvolumes.db = '/data'");
        assert!(matches!(db.mounts(), [Mount { source: MountSource::Volume { .. }, .. }]));
        assert_eq!((&*db.stop.signal, db.health.ready), ("TERM", None));
    }

    #[test]
    fn the_volume_of_an_image_does_not_bind_a_task() {
        assert!(resolved("").has_local_data());
        assert!(!resolved("kind = 'task'").has_local_data());
        assert!(resolved("kind = 'task'\nvolumes.db = '/data'").has_local_data());
    }
}
