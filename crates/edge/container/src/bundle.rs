//! Mounts a container's root, and resolves everything that its bundle names.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rustix::mount::MountFlags;
use rustix::process::{Resource, getrlimit};
use rustix::thread::CapabilitySet;
use synod_images::ImageStore;
use synod_oci::bundle::{self, Bundle, BundleMount, DEFAULT_CAPABILITIES, ImageUser};
use synod_sys::spawn::SpawnOptions;
use synod_sys::user_namespace;

use crate::rootfs::{self, ImageRoot};
use crate::spec::{ContainerMount, ContainerNetwork, ContainerRoot, ContainerSpec, MountKind};
use crate::{BUNDLE_DIRECTORY, HIDDEN_DIRECTORIES, cannot, init, mounts, volume};

/// A program that runs as root outside the mesh, such as nginx, may hand files and work to another user.
const MESHED_CAPABILITIES: &str = "CHOWN DAC_OVERRIDE FOWNER KILL NET_BIND_SERVICE SETGID SETUID";
/// The kernel's default for `fs.nr_open`.
const OPEN_FILES_MAX: u64 = 1 << 20;
const RESOURCES: [(&str, Resource); 16] = [
    ("as", Resource::As),
    ("core", Resource::Core),
    ("cpu", Resource::Cpu),
    ("data", Resource::Data),
    ("fsize", Resource::Fsize),
    ("locks", Resource::Locks),
    ("memlock", Resource::Memlock),
    ("msgqueue", Resource::Msgqueue),
    ("nice", Resource::Nice),
    ("nofile", Resource::Nofile),
    ("nproc", Resource::Nproc),
    ("rss", Resource::Rss),
    ("rtprio", Resource::Rtprio),
    ("rttime", Resource::Rttime),
    ("sigpending", Resource::Sigpending),
    ("stack", Resource::Stack),
];

/// Returns the bundle without its network. Its arguments do not include init yet.
pub(crate) fn prepare(
    spec: &ContainerSpec,
    process: &SpawnOptions,
    instance: &Path,
) -> io::Result<Bundle> {
    let mut bundle = prepare_root(spec, process, instance)?;
    let is_sandbox = matches!(spec.root, ContainerRoot::Sandbox { .. });
    let available = rustix::thread::capabilities(None)?.permitted;
    let defaults = match &spec.root {
        ContainerRoot::Image { .. } => DEFAULT_CAPABILITIES,
        ContainerRoot::Sandbox { allowed_sockets: Some(_), .. } => MESHED_CAPABILITIES,
        ContainerRoot::Sandbox { .. } => "NET_BIND_SERVICE",
    };
    bundle.capabilities =
        bundle::capabilities(defaults, &spec.cap_add, &spec.cap_drop, available.bits());
    bundle.is_rootless = user_namespace::is_inside();
    let may_raise = available.contains(CapabilitySet::SYS_RESOURCE) && !bundle.is_rootless;
    bundle.ulimits = ulimits(spec, process.open_files.filter(|_| is_sandbox), may_raise);
    bundle.hostname.clone_from(&spec.hostname);
    bundle.shm_size = spec.shm_size;

    let write = |name: &str, bytes: &[u8], mode| {
        let path = instance.join(BUNDLE_DIRECTORY).join(name);
        fs::write(&path, bytes)?;
        fs::set_permissions(&path, Permissions::from_mode(mode)).map(|()| path)
    };
    bundle.mounts.push(BundleMount::bind(&write("init", init::PROGRAM, 0o555)?, init::PATH, "ro"));
    if let ContainerRoot::Sandbox { allowed_sockets: Some(paths), .. } = &spec.root {
        let lines = String::from_iter(paths.iter().map(|path| format!("{}\n", path.display())));
        let list = write("sockets", lines.as_bytes(), 0o444)?;
        bundle.mounts.push(BundleMount::bind(&list, init::SOCKETS_PATH, "ro"));
    }
    for (name, text) in network_files(spec) {
        let target = Path::new("/etc").join(name);
        // The host's file may be missing, or a link into the hidden `/run`.
        let Ok(target) = (if is_sandbox { target.canonicalize() } else { Ok(target) }) else {
            continue;
        };
        let access = if is_sandbox || spec.read_only { "ro" } else { "rw" };
        bundle.mounts.push(BundleMount::bind(
            &write(name, text.as_bytes(), 0o644)?,
            target,
            access,
        ));
    }
    for mount in &spec.mounts {
        bundle.mounts.push(bundle_mount(mount)?);
    }
    Ok(bundle)
}

/// Mounts the root, and returns the settings that depend on its kind.
fn prepare_root(
    spec: &ContainerSpec,
    process: &SpawnOptions,
    instance: &Path,
) -> io::Result<Bundle> {
    let text = |text: &OsString| text.to_string_lossy().into_owned();
    let args = Vec::from_iter(process.args.iter().map(text));
    let variables =
        BTreeMap::from_iter(process.environment.iter().map(|(k, v)| (text(k), text(v))));
    match &spec.root {
        ContainerRoot::Image { store, digest, entrypoint, user, workdir } => {
            let store = ImageStore::new(store.clone());
            let image = store.image(&digest.parse().map_err(cannot("find its image"))?)?;
            let root = ImageRoot::mount(instance, &store.layers_directory(), &image.layers)?;
            let config = &image.config;
            let (passwd, groups) = (root.read("/etc/passwd")?, root.read("/etc/group")?);
            let user = user.as_deref().or(config.user.as_deref()).unwrap_or_default();
            let user = ImageUser::resolve(user, &passwd, &groups).map_err(io::Error::other)?;
            prepare_volumes(&spec.mounts, &root, &user)?;
            Ok(Bundle {
                args: bundle::command(
                    (&config.entrypoint, &config.cmd),
                    (entrypoint.as_deref(), &args),
                ),
                environment: bundle::environment(&config.env, &variables, &user, &spec.hostname),
                workdir: Path::new("/")
                    .join(workdir.as_deref().or(config.working_dir.as_deref()).unwrap_or("/")),
                user,
                umask: 0o022,
                read_only: spec.read_only,
                ..Bundle::default()
            })
        }
        ContainerRoot::Sandbox { hidden, .. } => {
            let mounts = hiding_mounts(hidden);
            check_sandbox_targets(&spec.mounts, &mounts)?;
            rootfs::mount_host(instance)?;
            let mut user = ImageUser { home: "/tmp".to_owned(), ..ImageUser::default() };
            if let Some(ids) = &process.credentials {
                (user.uid, user.gid, user.groups) = (ids.user, ids.group, ids.groups.clone());
            }
            Ok(Bundle {
                args,
                environment: bundle::environment(&[], &variables, &user, &spec.hostname),
                workdir: process.directory.clone(),
                user,
                umask: process.umask.unwrap_or(0o022),
                no_new_privileges: true,
                // Otherwise crun makes the topmost mount writable again.
                read_only: true,
                mounts,
                ..Bundle::default()
            })
        }
    }
}

fn prepare_volumes(
    mounts: &[ContainerMount],
    root: &ImageRoot,
    user: &ImageUser,
) -> io::Result<()> {
    mounts.iter().try_for_each(|mount| {
        let result = match &mount.kind {
            MountKind::Bind(_) | MountKind::Tmpfs { .. } => Ok(()),
            MountKind::Data(path) => volume::assign_owner(path, user.uid),
            MountKind::Volume(path) => volume::seed(path, root, &mount.target),
        };
        result.map_err(cannot(format!("prepare the volume at {:?}", mount.target)))
    })
}

/// Returns the empty file systems that cover directories in a sandbox.
fn hiding_mounts(hidden: &[PathBuf]) -> Vec<BundleMount> {
    let private = hidden.iter().map(|path| (path.as_path(), "755"));
    let standard = HIDDEN_DIRECTORIES.map(|(path, mode)| (Path::new(path), mode));
    let mounts = private.chain(standard).filter_map(|(path, mode)| {
        let path = path.canonicalize().ok().filter(|it| it.is_dir() && it.parent().is_some())?;
        Some(BundleMount::new("tmpfs", path, &format!("nosuid,nodev,mode={mode}")))
    });
    mounts.collect()
}

/// Rejects a mount whose target the runtime would have to create on the host's root.
fn check_sandbox_targets(mounts: &[ContainerMount], hiding: &[BundleMount]) -> io::Result<()> {
    let targets = || mounts.iter().map(|mount| mount.target.as_path());
    let parents = || targets().chain(hiding.iter().map(|mount| Path::new(&mount.destination)));
    let is_nested = |target: &Path| parents().any(|it| it != target && target.starts_with(it));
    targets().find(|target| !target.exists() && !is_nested(target)).map_or(Ok(()), |target| {
        Err(io::Error::other(format!(
            "cannot mount on {target:?}, which the host lacks; create it, or use a path below /run"
        )))
    })
}

fn bundle_mount(mount: &ContainerMount) -> io::Result<BundleMount> {
    let (source, mut flags) = match &mount.kind {
        MountKind::Bind(path) => (path, MountFlags::empty()),
        MountKind::Data(path) | MountKind::Volume(path) => (path, MountFlags::NODEV),
        MountKind::Tmpfs { size } => {
            let access = if mount.read_only { "ro" } else { "rw" };
            let size = size.map(|size| format!(",size={size}")).unwrap_or_default();
            let options = format!("nosuid,nodev,mode=1777,{access}{size}");
            return Ok(BundleMount::new("tmpfs", &mount.target, &options));
        }
    };
    flags.set(MountFlags::RDONLY, mount.read_only);
    Ok(BundleMount::bind(source, &mount.target, &mounts::bind_options(source, flags)?))
}

/// Returns the names and contents of the files in `/etc`.
fn network_files(spec: &ContainerSpec) -> [(&'static str, String); 3] {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let with_own_names = |base: &str| {
        let entries = spec.hosts.iter().map(|(name, value)| {
            format!("{}\t{name}\n", if value == "host" { "127.0.0.1" } else { value })
        });
        format!("{base}\n{}127.0.0.1\t{}\n", String::from_iter(entries), spec.hostname)
    };
    let (hosts, resolver) = match &spec.network {
        ContainerNetwork::Host => (with_own_names(&read("/etc/hosts")), read("/etc/resolv.conf")),
        ContainerNetwork::None => {
            (with_own_names("127.0.0.1\tlocalhost\n::1\tlocalhost"), String::new())
        }
        ContainerNetwork::Private(network) => (network.hosts_file(), synod_netns::resolv_conf()),
    };
    [("hostname", format!("{}\n", spec.hostname)), ("hosts", hosts), ("resolv.conf", resolver)]
}

/// Returns the limits, lowered to what this process may grant.
fn ulimits(
    spec: &ContainerSpec,
    open_files: Option<u64>,
    may_raise: bool,
) -> Vec<(String, u64, u64)> {
    let limits = RESOURCES.iter().filter_map(|&(name, resource)| {
        let own = getrlimit(resource).maximum.unwrap_or(u64::MAX);
        let mut ceiling = if may_raise { u64::MAX } else { own };
        // -1 becomes `RLIM_INFINITY`.
        let mut wanted = spec.ulimits.get(name).map(|&(soft, hard)| (soft as u64, hard as u64));
        if resource == Resource::Nofile {
            ceiling = ceiling.min(OPEN_FILES_MAX);
            wanted = wanted.or(Some((open_files.unwrap_or(own), own)));
        }
        wanted.map(|(soft, hard)| (name.to_owned(), soft.min(hard).min(ceiling), hard.min(ceiling)))
    });
    limits.collect()
}
