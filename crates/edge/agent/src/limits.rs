//! Applies a service's `resources` to the cgroup of an instance.

use synod_spec::Resources;
use synod_sys::cgroup::{Cgroup, CgroupLimit, LimitError, UnenforcedLimit};

/// Creates a cgroup if possible, and describes each limit that is not in force.
pub(crate) fn create_cgroup(name: &str, resources: &Resources) -> (Option<Cgroup>, Vec<String>) {
    let limits = [
        resources.memory.map(CgroupLimit::Memory),
        resources.cpu_millis.map(CgroupLimit::Cpu),
        resources.pids.map(CgroupLimit::Pids),
    ];
    let limits: Vec<CgroupLimit> = limits.into_iter().flatten().collect();
    let (cgroup, unenforced) = Cgroup::create_limited(name, &limits);
    let by_cause = unenforced.chunk_by(|a, b| a.error.to_string() == b.error.to_string());
    (cgroup, by_cause.map(describe).collect())
}

/// Describes one or more limits that have the same error.
fn describe(limits: &[UnenforcedLimit]) -> String {
    let names: Vec<_> = limits.iter().map(|it| it.limit.controller()).collect();
    let error = &limits[0].error;
    let remedy = match error {
        LimitError::NoController(_) => {
            "run the daemon as a systemd unit, and add the controller to `Delegate=` of \
             user@.service if it is a user unit"
        }
        LimitError::NotDelegated => {
            "run `systemctl --user enable --now synod`, or give the daemon's unit `Delegate=yes` \
             and `DelegateSubgroup=daemon`; then run `synod restart`"
        }
        LimitError::NotMounted => "mount cgroup2 at /sys/fs/cgroup",
        LimitError::Rejected { .. } => "correct `resources`",
        LimitError::V1NotWritable(_) => "run the daemon as root, or use cgroup v2",
    };
    format!("limits are not enforced for {} ({error}); {remedy}", names.join(", "))
}
