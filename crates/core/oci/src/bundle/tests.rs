use super::*;

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(|word| word.replace("''", "")).collect()
}

#[test]
fn service_overrides_entry_point_and_command() {
    for (entrypoint, run, expected) in [
        (None, "", "entry cmd"),
        (None, "run", "entry run"),
        (Some("own"), "", "own"),
        (Some("own"), "run", "own run"),
        (Some(""), "run", "run"),
        (Some("''"), "run", "run"),
    ] {
        let entrypoint = entrypoint.map(words);
        let args = command((&words("entry"), &words("cmd")), (entrypoint.as_deref(), &words(run)));
        assert_eq!(args, words(expected));
    }
}

#[test]
fn service_overrides_environment() {
    let service = [("A".to_owned(), "2".to_owned())].into();
    let user = ImageUser { home: "/h".to_owned(), ..ImageUser::default() };
    let entries = environment(&words("A=1 B=x=y PATH=/bin broken"), &service, &user, "db");
    assert_eq!(entries, words("A=2 B=x=y HOME=/h HOSTNAME=db PATH=/bin"));
}

#[test]
fn users_resolve_by_name_and_number() {
    let passwd = "root:x:0:0::/root:\nbroken\n1000:x:0:0::/root:\napp:x:70:71::/app:";
    let groups = "root:x:0:\napp:x:71:app\nssl:x:9:other,app";
    for (text, expected) in [
        ("", Some("0 0 [0] /root")),
        ("app", Some("70 71 [71, 9] /app")),
        ("70", Some("70 71 [71, 9] /app")),
        ("app:ssl", Some("70 9 [9] /app")),
        ("1000", Some("1000 0 [0] /")),
        ("5:6", Some("5 6 [6] /")),
        ("nobody", None),
        ("app:none", None),
        ("4294967295", None),
    ] {
        let user = ImageUser::resolve(text, passwd, groups).ok();
        let user = user.map(|it| format!("{} {} {:?} {}", it.uid, it.gid, it.groups, it.home));
        assert_eq!(user.as_deref(), expected, "{text}");
    }
}

#[test]
fn named_capabilities_override_all() {
    // CHOWN, KILL, SYS_ADMIN and MKNOD.
    let available = 1 | 1 << 5 | 1 << 21 | 1 << 27;
    for (add, drop, expected) in [
        ("", "", "CHOWN KILL"),
        ("SYS_ADMIN", "KILL", "CHOWN SYS_ADMIN"),
        ("KILL MKNOD BPF", "ALL", "KILL"),
        ("ALL", "CHOWN", "KILL SYS_ADMIN"),
    ] {
        let names = capabilities(DEFAULT_CAPABILITIES, &words(add), &words(drop), available);
        assert_eq!(names.join(" "), expected);
    }
}

#[test]
fn namespaces_need_sys_admin() {
    let allows = |capabilities: &[&str], name: &str| {
        let profile = seccomp::profile(capabilities);
        profile["syscalls"].as_array().unwrap().iter().any(|rule| {
            let is_named = rule["names"].as_array().unwrap().contains(&name.into());
            is_named && rule["action"] == "SCMP_ACT_ALLOW" && rule["args"].is_null()
        })
    };
    let defaults = Vec::from_iter(DEFAULT_CAPABILITIES.split(' '));
    for name in ["clone", "clone3", "mount", "setns", "unshare"] {
        assert!(!allows(&defaults, name) && allows(&["SYS_ADMIN"], name), "{name}");
    }
    for name in ["bpf", "io_uring_setup", "keyctl", "open_by_handle_at", "socket", "userfaultfd"] {
        assert!(!allows(&defaults, name), "{name}");
    }
}

#[test]
fn parents_mount_first_and_later_mounts_replace_earlier_ones() {
    let bind = |destination| BundleMount::bind(Path::new("/source"), destination, "rw");
    let mounts = vec![bind("/app/cache"), BundleMount::new("tmpfs", "/app", "rw"), bind("/app/")];
    let mut mounts = Bundle { mounts, ..Bundle::default() }.all_mounts();
    mounts.retain(|mount| mount.destination.starts_with("/app"));
    assert_eq!(mounts, [bind("/app/"), bind("/app/cache")]);
}
