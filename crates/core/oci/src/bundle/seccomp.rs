//! The system calls that a container may make.
//!
//! Others fail with `ENOSYS`, on which C libraries fall back from a new call to an older one. That
//! includes `clone3`, whose flags a filter cannot read, `io_uring`, key rings and `userfaultfd`.
//! Only the machine's 64-bit calls are allowed.

use serde_json::{Value, json};

const EPERM: u32 = 1;
const ENOSYS: u32 = 38;
/// The `CLONE_NEW*` flags of `clone`.
const NAMESPACE_FLAGS: u64 = 0x7e02_0000;
/// Unix, IPv4, IPv6, netlink and packet.
const SOCKET_FAMILIES: [u64; 5] = [1, 2, 10, 16, 17];
/// `PER_LINUX`, `PER_LINUX32`, and the value that only queries.
const PERSONALITIES: [u64; 3] = [0, 8, 0xffff_ffff];

const ALLOWED: &[&str] = &[
    // Files and directories.
    "access cachestat chdir chmod chown close close_range copy_file_range creat dup dup2 dup3 \
     faccessat faccessat2 fadvise64 fallocate fchdir fchmod fchmodat fchmodat2 fchown fchownat \
     fcntl fdatasync flock fstat fstatfs fsync ftruncate futimesat getcwd getdents getdents64 \
     ioctl lchown link linkat lseek lstat mkdir mkdirat mknod mknodat name_to_handle_at \
     newfstatat open openat openat2 pipe pipe2 pread64 preadv preadv2 pwrite64 pwritev pwritev2 \
     read readahead readlink readlinkat readv rename renameat renameat2 rmdir sendfile splice \
     stat statfs statx symlink symlinkat sync sync_file_range syncfs tee truncate umask unlink \
     unlinkat utime utimensat utimes vmsplice write writev",
    // Extended attributes.
    "fgetxattr flistxattr fremovexattr fsetxattr getxattr lgetxattr listxattr llistxattr \
     lremovexattr lsetxattr removexattr setxattr",
    // Events and asynchronous I/O.
    "epoll_create epoll_create1 epoll_ctl epoll_pwait epoll_pwait2 epoll_wait eventfd eventfd2 \
     inotify_add_watch inotify_init inotify_init1 inotify_rm_watch io_cancel io_destroy \
     io_getevents io_pgetevents io_setup io_submit poll ppoll pselect6 select",
    // Memory.
    "brk madvise map_shadow_stack membarrier memfd_create memfd_secret mincore mlock mlock2 \
     mlockall mmap mprotect mremap mseal msync munlock munlockall munmap pkey_alloc pkey_free \
     pkey_mprotect remap_file_pages",
    // Processes and threads.
    "arch_prctl execve execveat exit exit_group fork futex futex_requeue futex_wait futex_waitv \
     futex_wake get_robust_list getpgid getpgrp getpid getppid getsid gettid pidfd_open prctl \
     process_mrelease process_vm_readv process_vm_writev ptrace rseq set_robust_list \
     set_tid_address setpgid setsid vfork wait4 waitid",
    // Scheduling, limits and facts about the machine.
    "getcpu getpriority getrandom getrlimit getrusage ioprio_get ioprio_set prlimit64 \
     sched_get_priority_max sched_get_priority_min sched_getaffinity sched_getattr sched_getparam \
     sched_getscheduler sched_rr_get_interval sched_setaffinity sched_setattr sched_setparam \
     sched_setscheduler sched_yield setpriority setrlimit sysinfo times uname",
    // Credentials and self-confinement.
    "capget capset getegid geteuid getgid getgroups getresgid getresuid getuid landlock_add_rule \
     landlock_create_ruleset landlock_restrict_self seccomp setfsgid setfsuid setgid setgroups \
     setregid setresgid setresuid setreuid setuid",
    // Signals.
    "kill pause pidfd_send_signal restart_syscall rt_sigaction rt_sigpending rt_sigprocmask \
     rt_sigqueueinfo rt_sigreturn rt_sigsuspend rt_sigtimedwait rt_tgsigqueueinfo sigaltstack \
     signalfd signalfd4 tgkill tkill",
    // Clocks and timers.
    "adjtimex alarm clock_adjtime clock_getres clock_gettime clock_nanosleep getitimer \
     gettimeofday nanosleep setitimer time timer_create timer_delete timer_getoverrun \
     timer_gettime timer_settime timerfd_create timerfd_gettime timerfd_settime",
    // Sockets.
    "accept accept4 bind connect getpeername getsockname getsockopt listen recvfrom recvmmsg \
     recvmsg sendmmsg sendmsg sendto setsockopt shutdown socketpair",
    // Message queues, semaphores and shared memory.
    "mq_getsetattr mq_notify mq_open mq_timedreceive mq_timedsend mq_unlink msgctl msgget msgrcv \
     msgsnd semctl semget semop semtimedop shmat shmctl shmdt shmget",
];

/// The calls that each capability allows. Without it, they fail with `EPERM`.
const PRIVILEGED: [(&str, &str); 9] = [
    ("BPF", "bpf"),
    ("DAC_READ_SEARCH", "open_by_handle_at"),
    ("PERFMON", "perf_event_open"),
    ("SYSLOG", "syslog"),
    (
        "SYS_ADMIN",
        "fanotify_init fanotify_mark fsconfig fsmount fsopen fspick mount mount_setattr move_mount \
         open_tree setdomainname sethostname setns umount2 unshare",
    ),
    ("SYS_CHROOT", "chroot"),
    ("SYS_NICE", "get_mempolicy mbind set_mempolicy"),
    ("SYS_PTRACE", "kcmp pidfd_getfd process_madvise"),
    ("SYS_TIME", "clock_settime settimeofday"),
];

pub(super) fn profile(capabilities: &[&str]) -> Value {
    let mut allowed = Vec::from_iter(ALLOWED.iter().flat_map(|names| names.split(' ')));
    let mut denied = vec!["delete_module", "finit_module", "init_module", "reboot"];
    for (capability, names) in PRIVILEGED {
        let list = if capabilities.contains(&capability) { &mut allowed } else { &mut denied };
        list.extend(names.split(' '));
    }
    let mut rules = Vec::new();
    rules.extend(SOCKET_FAMILIES.map(|family| allow_if("socket", "SCMP_CMP_EQ", family)));
    rules.extend(PERSONALITIES.map(|value| allow_if("personality", "SCMP_CMP_EQ", value)));
    if capabilities.contains(&"SYS_ADMIN") {
        allowed.extend(["clone", "clone3"]);
    } else {
        rules.push(allow_if("clone", "SCMP_CMP_MASKED_EQ", NAMESPACE_FLAGS));
    }
    rules.push(json!({ "names": allowed, "action": "SCMP_ACT_ALLOW" }));
    rules.push(json!({ "names": denied, "action": "SCMP_ACT_ERRNO", "errnoRet": EPERM }));
    json!({ "defaultAction": "SCMP_ACT_ERRNO", "defaultErrnoRet": ENOSYS, "syscalls": rules })
}

/// Allows a call by its first argument. A masked comparison requires the bits of `value` to be 0.
fn allow_if(name: &str, operator: &str, value: u64) -> Value {
    let argument = json!({ "index": 0, "op": operator, "value": value, "valueTwo": 0 });
    json!({ "names": [name], "action": "SCMP_ACT_ALLOW", "args": [argument] })
}
