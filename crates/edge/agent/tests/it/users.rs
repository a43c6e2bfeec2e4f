//! Instances that run as another user than the daemon.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use synod_logs::Stream;
use synod_placement::ExitCause;
use synod_spec::Service;
use synod_sys::user::SystemUser;

use crate::world::{World, text};

/// On every system, and the owner of nothing.
const OTHER: &str = "nobody";

fn is_root() -> bool {
    let is_root = synod_sys::user::id() == 0;
    if !is_root {
        // Not by a macro, whose words are kept back when a test passes.
        let skipped = b"\nSKIPPED: only root can run an instance as another user\n\n";
        io::stderr().write_all(skipped).unwrap();
    }
    is_root
}

async fn refusal(world: &World, id: &str, service: &Service) -> String {
    world.assign(id, service).await;
    let exit = world.until_exited(id).await.exit.unwrap();
    let ExitCause::StartFailed(reason) = exit.cause else { panic!("{exit:?}") };
    reason
}

#[tokio::test]
async fn a_user_that_cannot_be_is_refused_with_the_remedy() {
    let world = World::new().await;
    let of = |user: &str| Service { user: Some(user.into()), ..world.script("echo started") };
    let reason = refusal(&world, "web-0-1", &of("no-such-user")).await;
    assert!(reason.contains("no user no-such-user") && reason.contains("useradd"), "{reason}");
    if synod_sys::user::id() != 0 {
        let reason = refusal(&world, "web-0-2", &of(OTHER)).await;
        assert!(reason.contains("sudo synod up"), "{reason}");
    }
    assert!(world.printed().await.is_empty());
    world.end().await;
}

#[tokio::test]
async fn an_instance_runs_as_its_user_who_owns_its_data() {
    if !is_root() {
        return;
    }
    let world = World::new().await;
    let other = SystemUser::find(OTHER).unwrap().unwrap();
    let data = world.work_dir().join("pgdata");
    let mut service = world.script("echo $(id -un) $HOME $USER; touch $SYNOD_DATA/file; echo made");
    service.user = Some(OTHER.into());
    service.data = Some(text(data.to_str().unwrap()));

    // As root's home is.
    fs::set_permissions(world.work_dir(), Permissions::from_mode(0o700)).unwrap();
    let reason = refusal(&world, "web-0-1", &service).await;
    let dir = world.work_dir().display().to_string();
    assert!(reason.contains(&format!("chmod o+x {dir}")), "{reason}");
    fs::set_permissions(world.work_dir(), Permissions::from_mode(0o755)).unwrap();

    // Made by the start that was refused, or by one as root: as long as it is empty it is handed over.
    std::os::unix::fs::chown(&data, Some(0), Some(0)).unwrap();
    world.assign("web-0-2", &service).await;
    world.until_printed("made").await;
    world.until_exited("web-0-2").await;
    let told = &world.printed().await[0];
    assert_eq!(*told, format!("{OTHER} {} {OTHER}", other.home.display()));
    let owner = |name: &str| fs::metadata(data.join(name)).unwrap().uid();
    assert_eq!([owner("."), owner("file")], [other.credentials.user; 2]);
    assert_eq!(fs::metadata(world.data_dir().join("logs/shop/web/0")).unwrap().uid(), 0);

    std::os::unix::fs::chown(&data, Some(0), Some(0)).unwrap();
    let reason = refusal(&world, "web-0-3", &service).await;
    assert!(reason.contains(&format!("chown -R {OTHER} {}", data.display())), "{reason}");
    world.end().await;
}

#[tokio::test]
async fn what_it_prints_to_has_a_name_that_its_user_may_open() {
    if !is_root() {
        return;
    }
    let world = World::new().await;
    let script = world.script("echo out > /dev/stdout; echo err > /dev/stderr");
    world.assign("web-0-1", &Service { user: Some(OTHER.into()), ..script }).await;
    assert_eq!(world.until_printed("out").await.stream, Stream::Stdout);
    assert_eq!(world.until_printed("err").await.stream, Stream::Stderr);
    world.end().await;
}
