//! Instances that run as a different user from the daemon.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use synod_logs::LogStream;
use synod_placement::ExitCause;
use synod_spec::Service;
use synod_sys::user::SystemUser;

use crate::harness::{AgentHarness, literal_template};

/// A user that exists on every system and owns no files.
const OTHER_USER: &str = "nobody";

fn is_root() -> bool {
    let is_root = synod_sys::user::id() == 0;
    if !is_root {
        // Bypass `eprintln!`, whose output is captured when a test passes.
        let skipped = b"\nSKIPPED: only root can run an instance as another user\n\n";
        io::stderr().write_all(skipped).unwrap();
    }
    is_root
}

async fn start_failure(harness: &AgentHarness, id: &str, service: &Service) -> String {
    harness.assign(id, service).await;
    let exit = harness.wait_for_exit(id).await.exit.unwrap();
    let ExitCause::StartFailed(reason) = exit.cause else { panic!("{exit:?}") };
    reason
}

#[tokio::test]
async fn rejects_unusable_user() {
    let harness = AgentHarness::new().await;
    let service_as =
        |user: &str| Service { user: Some(user.into()), ..harness.shell_service("echo started") };
    let reason = start_failure(&harness, "web-0-1", &service_as("no-such-user")).await;
    assert!(reason.contains("no user no-such-user") && reason.contains("useradd"), "{reason}");
    if synod_sys::user::id() != 0 {
        let reason = start_failure(&harness, "web-0-2", &service_as(OTHER_USER)).await;
        assert!(reason.contains("sudo synod up"), "{reason}");
    }
    assert!(harness.output().await.is_empty());
    harness.shutdown().await;
}

#[tokio::test]
async fn runs_as_user_and_chowns_data() {
    if !is_root() {
        return;
    }
    let harness = AgentHarness::new().await;
    let other = SystemUser::find(OTHER_USER).unwrap().unwrap();
    let data = harness.work_dir().join("pgdata");
    let mut service =
        harness.shell_service("echo $(id -un) $HOME $USER; touch $SYNOD_DATA/file; echo made");
    service.user = Some(OTHER_USER.into());
    service.data = Some(literal_template(data.to_str().unwrap()));

    // The same mode as root's home directory.
    fs::set_permissions(harness.work_dir(), Permissions::from_mode(0o700)).unwrap();
    let reason = start_failure(&harness, "web-0-1", &service).await;
    let dir = harness.work_dir().display().to_string();
    assert!(reason.contains(&format!("chmod o+x {dir}")), "{reason}");
    fs::set_permissions(harness.work_dir(), Permissions::from_mode(0o755)).unwrap();

    // An empty directory is chowned, whether a failed start or a start as root created it.
    std::os::unix::fs::chown(&data, Some(0), Some(0)).unwrap();
    harness.assign("web-0-2", &service).await;
    harness.wait_for_line("made").await;
    harness.wait_for_exit("web-0-2").await;
    let output = &harness.output().await[0];
    assert_eq!(*output, format!("{OTHER_USER} {} {OTHER_USER}", other.home.display()));
    let owner = |name: &str| fs::metadata(data.join(name)).unwrap().uid();
    assert_eq!([owner("."), owner("file")], [other.credentials.user; 2]);
    assert_eq!(fs::metadata(harness.data_dir().join("logs/shop/web/0")).unwrap().uid(), 0);

    std::os::unix::fs::chown(&data, Some(0), Some(0)).unwrap();
    let reason = start_failure(&harness, "web-0-3", &service).await;
    assert!(reason.contains(&format!("chown -R {OTHER_USER} {}", data.display())), "{reason}");
    harness.shutdown().await;
}

#[tokio::test]
async fn user_can_open_dev_stdout_and_stderr() {
    if !is_root() {
        return;
    }
    let harness = AgentHarness::new().await;
    let script = harness.shell_service("echo out > /dev/stdout; echo err > /dev/stderr");
    harness.assign("web-0-1", &Service { user: Some(OTHER_USER.into()), ..script }).await;
    assert_eq!(harness.wait_for_line("out").await.stream, LogStream::Stdout);
    assert_eq!(harness.wait_for_line("err").await.stream, LogStream::Stderr);
    harness.shutdown().await;
}
