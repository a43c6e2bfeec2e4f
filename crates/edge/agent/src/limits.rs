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
    (cgroup, unenforced.iter().map(describe).collect())
}

fn describe(UnenforcedLimit { limit, error }: &UnenforcedLimit) -> String {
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
    format!("the {} limit is not enforced ({error}); {remedy}", limit.controller())
}
