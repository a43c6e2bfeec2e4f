//! Instances that end without having been killed, or asked to.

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

/// How often to look for the next daemon.
const RECONNECT_DELAY: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub struct ExitMonitor {
    /// By instance, its service and how it failed.
    failed: RefCell<BTreeMap<String, (String, String)>>,
    /// Instances that were ready once. One that fails before may only miss another that was killed, and comes again.
    were_ready: RefCell<BTreeSet<String>>,
}

impl ExitMonitor {
    /// Notes them, for ever.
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

    /// Forgets what was noted, such as what failed while the app started.
    pub fn reset(&self) {
        self.failed.borrow_mut().clear();
    }

    /// One finding for each service of which instances failed that nobody had killed.
    pub fn findings(&self, killed: &BTreeSet<String>) -> Vec<RehearsalFinding> {
        let exits = self.failed.borrow();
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
                    self.were_ready.borrow_mut().insert(id.clone());
                }
                // A busy machine may fail probes, and kill for want of memory.
                let is_crash = |exit: &&synod_placement::Exit| {
                    exit.failure && matches!(exit.cause, ExitCause::Code(_) | ExitCause::Signal(_))
                };
                if let Some(exit) = status.exit.as_ref().filter(is_crash)
                    && self.were_ready.borrow().contains(id)
                {
                    let entry = (service.name.clone(), exit.cause.to_string());
                    self.failed.borrow_mut().insert(id.clone(), entry);
                }
            }
        }
    }
}
