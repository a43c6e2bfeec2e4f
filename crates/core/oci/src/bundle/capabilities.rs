//! The capabilities of a container.

/// All names, in the order of their numbers.
const NAMES: &str = "CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID KILL SETGID SETUID SETPCAP \
    LINUX_IMMUTABLE NET_BIND_SERVICE NET_BROADCAST NET_ADMIN NET_RAW IPC_LOCK IPC_OWNER SYS_MODULE \
    SYS_RAWIO SYS_CHROOT SYS_PTRACE SYS_PACCT SYS_ADMIN SYS_BOOT SYS_NICE SYS_RESOURCE SYS_TIME \
    SYS_TTY_CONFIG MKNOD LEASE AUDIT_WRITE AUDIT_CONTROL SETFCAP MAC_OVERRIDE MAC_ADMIN SYSLOG \
    WAKE_ALARM BLOCK_SUSPEND AUDIT_READ PERFMON BPF CHECKPOINT_RESTORE";

/// Docker's defaults, without `MKNOD`.
pub const DEFAULT_CAPABILITIES: &str = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL \
    NET_BIND_SERVICE NET_RAW SETFCAP SETGID SETPCAP SETUID SYS_CHROOT";

/// Applies `cap_add` and `cap_drop` to the space-separated `defaults`. A name overrides `ALL`.
///
/// The result is limited to the bits of `available`. It never has `MKNOD`, because no device cgroup
/// would keep the container from opening the host's disks.
#[must_use]
pub fn capabilities(
    defaults: &str,
    add: &[String],
    drop: &[String],
    available: u64,
) -> Vec<&'static str> {
    let has = |list: &[String], name: &str| list.iter().any(|entry| entry == name);
    let is_wanted = |name: &str| {
        let is_default = !has(drop, "ALL") && defaults.split(' ').any(|entry| entry == name);
        has(add, name) || (!has(drop, name) && (has(add, "ALL") || is_default))
    };
    let names = NAMES.split(' ').enumerate().filter(|(bit, _)| available & (1 << bit) != 0);
    names.map(|(_, name)| name).filter(|name| *name != "MKNOD" && is_wanted(name)).collect()
}
