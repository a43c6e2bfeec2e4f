//! `cargo xtask package`: a tarball, a Debian package and an OCI image of the `dist` build, in
//! `target/package`.
//!
//! The packages hold the same tree: the program, its manual pages and completions,
//! systemd's units, licences.

mod image;
mod licences;
mod smoke_test;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use clap::Args;

use crate::outcome::CheckOutcome;
use crate::{build, cargo};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Repository files, and their install paths relative to the prefix.
const FILES: [(&str, &str); 6] = [
    ("packaging/systemd/synod.service", "lib/systemd/user/synod.service"),
    ("packaging/systemd/synod@.service", "lib/systemd/system/synod@.service"),
    ("packaging/systemd/synod-server.service", "lib/systemd/system/synod-server.service"),
    ("packaging/systemd/sysusers.conf", "lib/sysusers.d/synod.conf"),
    ("CHANGELOG.md", "share/doc/synod/changelog"),
    ("LICENSE", "share/doc/synod/LICENSE"),
];
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/synod"),
    ("fish", "share/fish/vendor_completions.d/synod.fish"),
    ("zsh", "share/zsh/site-functions/_synod"),
];

#[derive(Args)]
pub(crate) struct PackageOptions {
    /// Also unpacks each package into an empty directory, and runs the example app with it.
    #[arg(long = "try")]
    pub(crate) try_out: bool,
    /// Also installs the Debian package in a fresh Debian system, boots it, and tests the units.
    /// A QEMU guest then tests limits on cgroup v2. Requires root, debootstrap, systemd-nspawn and QEMU.
    #[arg(long)]
    pub(crate) try_systemd: bool,
}

/// Builds the packages and prints their paths. Returns `Skipped` if a step lacked a tool.
pub(crate) fn run(
    root: &Path,
    profile: &str,
    options: &PackageOptions,
) -> anyhow::Result<CheckOutcome> {
    let program = build::synod(root, profile)?;
    let target = cargo::target_dir(root);
    // Packages of other profiles only test the packaging, and must not replace the real ones.
    let out = target.join(if profile == "dist" { "package" } else { "tmp/package" });
    fs::create_dir_all(&out)?;
    let stage = tempfile::tempdir_in(target)?;
    let name = format!("synod-{VERSION}-{}-{}", std::env::consts::ARCH, std::env::consts::OS);
    stage_files(root, &program, &stage.path().join(&name))?;

    if profile == "dev" {
        // Compressing the debug information would take most of the time.
        output(Command::new("strip").arg(stage.path().join(&name).join("bin/synod")))?;
    }

    let tarball = out.join(format!("{name}.tar.gz"));
    let owner = ["--owner=0", "--group=0", "--numeric-owner", "--mode=u=rwX,go=rX"];
    output(
        Command::new("tar").args(owner).arg("-czf").arg(&tarball).arg(&name).current_dir(&stage),
    )?;
    println!("{}", tarball.display());
    if options.try_out {
        smoke_test::tarball(&tarball)?;
    }

    println!("{}", build_image(root, &stage.path().join(&name).join("bin/synod"), &out)?.display());

    if ["dpkg-deb", "dpkg-shlibdeps"].iter().any(|tool| build::find_program(tool).is_none()) {
        eprintln!(
            "== NO DEBIAN PACKAGE: it requires dpkg-deb and dpkg-shlibdeps (apt-get install \
             dpkg-dev)"
        );
        return Ok(CheckOutcome::Skipped);
    }
    let deb = build_deb(root, stage.path(), &name, &out)?;
    println!("{}", deb.display());
    if options.try_out {
        smoke_test::deb(&deb)?;
    }
    if options.try_systemd {
        smoke_test::systemd(root, &deb, &program)
    } else {
        Ok(CheckOutcome::Passed)
    }
}

/// Builds the image of `program` in the directory `out`, and returns the path of its archive.
pub(crate) fn build_image(root: &Path, program: &Path, out: &Path) -> anyhow::Result<PathBuf> {
    let archive = out.join(format!("synod-{VERSION}-{}.oci.tar", std::env::consts::ARCH));
    image::build(program, &licences::copyright_file(root)?, &archive)
        .context("cannot build the image, which needs binutils, ca-certificates and tzdata")?;
    Ok(archive)
}

/// Creates the tree that is installed below `/usr` or `/usr/local`.
fn stage_files(root: &Path, program: &Path, prefix: &Path) -> anyhow::Result<()> {
    write_file(&prefix.join("bin/synod"), &fs::read(program)?, 0o755)?;
    for (from, to) in FILES {
        write_file(&prefix.join(to), &fs::read(root.join(from)).context(from)?, 0o644)?;
    }
    for (shell, to) in COMPLETIONS {
        let script = output(Command::new(program).args(["completions", shell]))?;
        write_file(&prefix.join(to), script.as_bytes(), 0o644)?;
    }
    output(Command::new(program).arg("man").arg(prefix.join("share/man/man1")))?;
    write_file(
        &prefix.join("share/doc/synod/copyright"),
        licences::copyright_file(root)?.as_bytes(),
        0o644,
    )
}

/// Turns the tree `name` of `stage` into a Debian package in `out`.
fn build_deb(root: &Path, stage: &Path, name: &str, out: &Path) -> anyhow::Result<PathBuf> {
    let (tree, templates) = (stage.join("deb"), root.join("packaging/debian"));
    let usr = tree.join("usr");
    fs::create_dir(&tree)?;
    fs::rename(stage.join(name), &usr)?;
    // Debian uses different paths for these files.
    fs::rename(usr.join("share/zsh/site-functions"), usr.join("share/zsh/vendor-completions"))?;
    fs::remove_file(usr.join("share/doc/synod/LICENSE"))?;
    let texts = ["share/man/man1", "share/doc/synod/changelog"];
    output(Command::new("gzip").arg("-9nr").args(texts).current_dir(&usr))?;
    let settings = "etc/default/synod-server";
    write_file(&tree.join(settings), &fs::read(templates.join("synod-server.default"))?, 0o644)?;
    write_file(&tree.join("DEBIAN/conffiles"), format!("/{settings}\n").as_bytes(), 0o644)?;
    for script in ["postinst", "postrm", "prerm"] {
        write_file(&tree.join("DEBIAN").join(script), &fs::read(templates.join(script))?, 0o755)?;
    }
    let architecture = output(Command::new("dpkg").arg("--print-architecture"))?;
    let architecture = architecture.trim();
    let control = fs::read_to_string(templates.join("control"))?
        + &generated_control_fields(root, stage, architecture)?;
    write_file(&tree.join("DEBIAN/control"), control.as_bytes(), 0o644)?;
    output(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(&tree))?;
    let deb = out.join(format!("synod_{VERSION}_{architecture}.deb"));
    output(
        Command::new("dpkg-deb")
            .args(["--root-owner-group", "-Zgzip", "-z6", "--build"])
            .args([&tree, &deb]),
    )?;
    Ok(deb)
}

/// Returns the fields of `control` that depend on the build.
fn generated_control_fields(
    root: &Path,
    stage: &Path,
    architecture: &str,
) -> anyhow::Result<String> {
    // dpkg-shlibdeps must run inside a source package.
    write_file(&stage.join("debian/control"), b"", 0o644)?;
    let depends = output(
        Command::new("dpkg-shlibdeps").args(["-O", "deb/usr/bin/synod"]).current_dir(stage),
    )?;
    let depends = depends.trim().trim_start_matches("shlibs:Depends=");
    let size = output(Command::new("du").args(["-sk", "deb"]).current_dir(stage))?;
    let size = size.split_whitespace().next().unwrap_or("0");
    let maintainer =
        output(Command::new("git").args(["log", "-1", "--format=%cn <%ce>"]).current_dir(root))?;
    Ok(format!(
        "Version: {VERSION}\nArchitecture: {architecture}\nDepends: {depends}\nInstalled-Size: {size}\n\
         Maintainer: {maintainer}"
    ))
}

fn write_file(path: &Path, bytes: &[u8], mode: u32) -> anyhow::Result<()> {
    let write = || {
        fs::create_dir_all(path.parent().unwrap_or(path))?;
        fs::write(path, bytes)?;
        fs::set_permissions(path, fs::Permissions::from_mode(mode))
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

/// Runs `command` and returns its standard output.
fn output(command: &mut Command) -> anyhow::Result<String> {
    let output =
        command.stdin(Stdio::null()).output().with_context(|| format!("cannot run {command:?}"))?;
    ensure!(
        output.status.success(),
        "{command:?} failed:\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?)
}
