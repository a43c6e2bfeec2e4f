//! A member's three threads: the core, the log writer and the snapshot writer.

use std::io;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use synod_net::TransportHandle;
use synod_replica::ReplicaOutputs;

use crate::core_thread::mailbox::{CoreMessage, Mailbox};
use crate::core_thread::{CoreThread, DiskQueues};
use crate::disk_job::WriterJob;
use crate::metrics::MetricsHandle;
use crate::writer::{self, DiskWriter};

/// Owns the threads. Dropping it shuts the member down and waits for pending disk writes.
pub(crate) struct MemberThreads {
    mailbox: Mailbox,
    handles: Vec<JoinHandle<()>>,
}

impl MemberThreads {
    /// Builds the core and spawns the threads. The core first executes `outputs`.
    pub(crate) fn start(
        data_dir: &Path,
        mailbox: &Mailbox,
        peers: Option<TransportHandle>,
        mut outputs: ReplicaOutputs,
        core: impl FnOnce(DiskQueues) -> CoreThread,
    ) -> io::Result<(Self, MetricsHandle)> {
        let (log, log_jobs) = mpsc::channel();
        let (snapshot, snapshot_jobs) = mpsc::channel();
        let mut core = core(DiskQueues { log, snapshot });
        let metrics =
            MetricsHandle { log_syncs: Arc::default(), peers, slow_writes: core.slow_writes() };
        let writer = |jobs: mpsc::Receiver<WriterJob>, syncs| {
            let (disk_writer, mailbox) =
                (DiskWriter::new(data_dir.to_owned(), syncs), mailbox.clone());
            move || writer::run(disk_writer, &jobs, &mailbox)
        };
        let (core_mailbox, stop_guard) = (mailbox.clone(), CoreExitGuard(mailbox.clone()));
        let handles = vec![
            spawn_thread("synod-log", writer(log_jobs, Arc::clone(&metrics.log_syncs)))?,
            spawn_thread("synod-snapshot", writer(snapshot_jobs, Arc::default()))?,
            spawn_thread("synod-core", move || {
                // The guard outlives the core. By the time it signals the stop, the state is freed
                // and the writers have no more jobs, so joining the threads does not block an async
                // runtime.
                let _stop_guard = stop_guard;
                core.start(&mut outputs);
                core_mailbox.run_core_thread(core);
            })?,
        ];
        Ok((Self { mailbox: mailbox.clone(), handles }, metrics))
    }

    /// Completes with the reason once the core has stopped. Cancel safe.
    pub(crate) fn stopped(&self) -> impl Future<Output = String> + Send + use<> {
        let mailbox = self.mailbox.clone();
        async move { mailbox.wait_for_stop().await }
    }

    /// Signals the core to finish its accepted requests and stop.
    pub(crate) fn request_shutdown(&self) {
        self.mailbox.reject_new_requests();
        self.mailbox.send_to_core_thread(CoreMessage::Shutdown);
    }

    /// Stops the core and joins all threads.
    pub(crate) fn join(&mut self) {
        self.request_shutdown();
        for handle in self.handles.drain(..) {
            // A panic has already been printed, and store handles report it.
            let _ = handle.join();
        }
    }
}

impl Drop for MemberThreads {
    fn drop(&mut self) {
        self.join();
    }
}

/// Signals that the core thread has exited, even after a panic.
struct CoreExitGuard(Mailbox);

impl Drop for CoreExitGuard {
    fn drop(&mut self) {
        self.0.notify_stopped();
    }
}

fn spawn_thread(name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    std::thread::Builder::new().name(name.to_owned()).spawn(body)
}
