//! Detects instances that exit without being killed or stopped.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use synod_client::AdminClient;
use synod_jobs::AppStatus;
use synod_placement::ExitCause;
use synod_spec::Kind;
use tokio::time::sleep;

use crate::RehearsalFinding;

/// Delay before reconnecting to the daemon.
const RECONNECT_DELAY: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub struct ExitMonitor {
    /// The service and exit cause of each failed instance, by id.
    failed_instances: RefCell<BTreeMap<String, (String, String)>>,
    /// Instances that have been ready. A failure before that is ignored: it may be due to a killed
    /// dependency, and the instance is restarted.
    ready_instances: RefCell<BTreeSet<String>>,
}

impl ExitMonitor {
    /// Records failed instances until cancelled.
    pub async fn follow(&self, client: &AdminClient, app: &str) -> Infallible {
        loop {
            if let Ok(mut lines) = client.app(app).watch().await {
                while let Ok(Some(status)) = lines.next::<AppStatus>().await {
                    self.record(&status);
                }
            }
            // The daemon may have been killed.
            sleep(RECONNECT_DELAY).await;
        }
    }

    /// Discards the recorded failures, such as those from startup.
    pub fn reset(&self) {
        self.failed_instances.borrow_mut().clear();
    }

    /// Returns one finding per service with a failed instance that is not in `killed`.
    pub fn findings(&self, killed: &BTreeSet<String>) -> Vec<RehearsalFinding> {
        let exits = self.failed_instances.borrow();
        let unexpected = exits.iter().filter(|(id, _)| !killed.contains(*id)).map(|(_, exit)| exit);
        let services: BTreeMap<&String, &String> =
            unexpected.map(|(service, cause)| (service, cause)).collect();
        let finding = |(service, cause): (&String, &String)| RehearsalFinding::Exited {
            service: service.clone(),
            cause: cause.clone(),
        };
        services.into_iter().map(finding).collect()
    }

    fn record(&self, status: &AppStatus) {
        for service in status.services.iter().filter(|service| service.kind == Kind::Service) {
            for report in &service.instances {
                let id = &report.instance.id;
                let Some(status) = &report.status else { continue };
                if status.ready {
                    self.ready_instances.borrow_mut().insert(id.clone());
                }
                // Ignore failed probes and OOM kills, which a busy machine can cause.
                let is_crash = |exit: &&synod_placement::Exit| {
                    exit.failure && matches!(exit.cause, ExitCause::Code(_) | ExitCause::Signal(_))
                };
                if let Some(exit) = status.exit.as_ref().filter(is_crash)
                    && self.ready_instances.borrow().contains(id)
                {
                    let entry = (service.name.clone(), exit.cause.to_string());
                    self.failed_instances.borrow_mut().insert(id.clone(), entry);
                }
            }
        }
    }
}
