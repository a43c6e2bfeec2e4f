//! Simulations of the decisions, with seeded noise.

use std::collections::BTreeMap;
use std::path::Path;

use synod_base::Xoshiro256;
use synod_placement::{Desired, Instance, InstanceStatus, Job, JobState, Phase};

mod autoscaling;
mod rollouts;
mod runs;

fn job(keys: &str) -> Job {
    let text = format!("app = 'shop'\n[service.api]\nrun = './api'\n{keys}");
    let app = synod_manifest::parse(&text, Path::new("/app.toml"), &Default::default());
    Job {
        app: "shop".into(),
        spec: app.unwrap().services.remove("api").unwrap(),
        version: "new".into(),
        restart_nonce: 0,
        manual_restart_nonce: 0,
        state: JobState::Run,
        environment: None,
        directories: Default::default(),
        bindings: Default::default(),
        values_digest: None,
        stable: None,
        rollout: None,
        scaling: None,
        runs: Default::default(),
    }
}

fn ready_instance() -> (Instance, InstanceStatus) {
    let instance = Instance {
        id: "api-0-1".into(),
        app: "shop".into(),
        service: "api".into(),
        slot: 0,
        version: "new".into(),
        restart_nonce: 0,
        directory: 0,
        node: Some("a".into()),
        desired: Desired::Run,
        on_standby: false,
        wait_reasons: Vec::new(),
        failures: 0,
        restarts: 0,
        not_before_ms: 0,
        created_ms: 0,
        previous_exit: None,
        reservation: None,
        run: None,
    };
    let status = InstanceStatus {
        id: instance.id.clone(),
        phase: Phase::Running,
        ready: true,
        standby_address: None,
        reason: None,
        pid: None,
        ports: BTreeMap::new(),
        started_ms: Some(1),
        ready_ms: Some(1),
        files_unchanged: false,
        bindings: Default::default(),
        reload_error: None,
        failed_bindings: Default::default(),
        has_private_ports: false,
        address: None,
        unenforced_limits: Vec::new(),
        pod: None,
        exit: None,
    };
    (instance, status)
}

/// Returns a number in `(0, 1]`.
fn uniform(rng: &mut Xoshiro256) -> f64 {
    (rng.below(1 << 32) + 1) as f64 / (1_u64 << 32) as f64
}
