//! A system call filter for what Landlock does not cover.

use std::io;

use libc::{BPF_ABS, BPF_ALU, BPF_AND, BPF_JEQ, BPF_JGE, BPF_JMP, BPF_LD, BPF_RET, BPF_W};
use libc::{c_long, sock_filter};

/// The `AUDIT_ARCH` value of this build, if the filter supports it.
const ARCHITECTURE: Option<u32> = if cfg!(target_arch = "x86_64") {
    Some(0xc000_003e)
} else if cfg!(all(target_arch = "aarch64", target_endian = "little")) {
    Some(0xc000_00b7)
} else {
    None
};

/// Offsets in `seccomp_data`. Those of arguments name their lower halves.
const NUMBER_OFFSET: u32 = 0;
const ARCHITECTURE_OFFSET: u32 = 4;
const ARGUMENT_OFFSETS: [u32; 2] = [16, 24];

/// The number of `fchmodat2`. It and all newer calls look unimplemented, which also covers the x32
/// ABI and future ways to change a file.
const FIRST_UNKNOWN: u32 = 452;
const SOCKET_TYPE_MASK: u32 = 0xf;

const DENIED: &[c_long] = &[
    #[cfg(target_arch = "x86_64")]
    libc::SYS_chmod,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_chown,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_lchown,
    libc::SYS_fchmodat,
    libc::SYS_fchownat,
    libc::SYS_setxattr,
    libc::SYS_lsetxattr,
    libc::SYS_removexattr,
    libc::SYS_lremovexattr,
    libc::SYS_truncate,
    // Landlock allows opening a file for neither reading nor writing, which is enough for `fchmod`.
    #[cfg(target_arch = "x86_64")]
    libc::SYS_open,
    libc::SYS_openat,
    libc::SYS_openat2,
    // The user's kernel keyrings.
    libc::SYS_add_key,
    libc::SYS_keyctl,
    libc::SYS_request_key,
    // A ring's operations bypass the filter.
    libc::SYS_io_uring_setup,
];

pub(super) fn install() -> io::Result<()> {
    let mut filter = program(ARCHITECTURE.ok_or(io::ErrorKind::Unsupported)?);
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    let mode = libc::c_ulong::from(libc::SECCOMP_SET_MODE_FILTER);
    // Without the flag, kernels before 5.16 turn on speculation mitigations that slow the process.
    let flags = libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    // SAFETY: `program` describes `filter`, and the kernel copies both during the call.
    super::check(unsafe { libc::syscall(libc::SYS_seccomp, mode, flags, &raw const program) })
        .map(drop)
}

fn program(architecture: u32) -> Vec<sock_filter> {
    let load = |offset| instruction(BPF_LD | BPF_W | BPF_ABS, offset, 0, 0);
    // Skips `then` instructions if the loaded value is equal, and `otherwise` if not.
    let if_equal = |value, then, otherwise| instruction(BPF_JMP | BPF_JEQ, value, then, otherwise);
    let fail = |errno: i32| instruction(BPF_RET, libc::SECCOMP_RET_ERRNO | errno as u32, 0, 0);
    let (allow, deny) = (instruction(BPF_RET, libc::SECCOMP_RET_ALLOW, 0, 0), fail(libc::EACCES));

    let mut program = vec![load(ARCHITECTURE_OFFSET), if_equal(architecture, 1, 0), deny];
    let if_unknown = instruction(BPF_JMP | BPF_JGE, FIRST_UNKNOWN, 0, 1);
    program.extend([load(NUMBER_OFFSET), if_unknown, fail(libc::ENOSYS)]);
    program.extend(DENIED.iter().flat_map(|call| [if_equal(*call as u32, 0, 1), deny]));
    program.extend([
        if_equal(libc::SYS_socket as u32, 0, 5),
        load(ARGUMENT_OFFSETS[0]),
        if_equal(libc::AF_INET as u32, 2, 0),
        if_equal(libc::AF_INET6 as u32, 1, 0),
        deny,
        allow,
    ]);
    // A datagram socket can send to any path, even if it is half of a pair.
    program.extend([
        if_equal(libc::SYS_socketpair as u32, 0, 4),
        load(ARGUMENT_OFFSETS[1]),
        instruction(BPF_ALU | BPF_AND, SOCKET_TYPE_MASK, 0, 0),
        if_equal(libc::SOCK_STREAM as u32, 1, 0),
        deny,
        allow,
    ]);
    program
}

fn instruction(code: u32, k: u32, jt: u8, jf: u8) -> sock_filter {
    sock_filter { code: code as u16, jt, jf, k }
}
