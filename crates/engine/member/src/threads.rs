//! A member's three threads: the core's, the log's and the snapshots'.

use std::io;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use synod_net::Handle;
use synod_replica::ReplicaOutputs;

use crate::core_thread::mailbox::{Mailbox, Message};
use crate::core_thread::{CoreThread, Disk};
use crate::disk_job::Job;
use crate::gauges::Gauges;
use crate::writer::{self, Files};

/// Dropping it shuts the member down, and waits for what is on its way to disk.
pub(crate) struct Threads {
    mailbox: Mailbox,
    handles: Vec<JoinHandle<()>>,
}

impl Threads {
    /// Starts the core that `core` makes, which first carries out `outputs`.
    pub(crate) fn start(
        data_dir: &Path,
        mailbox: &Mailbox,
        peers: Option<Handle>,
        mut outputs: ReplicaOutputs,
        core: impl FnOnce(Disk) -> CoreThread,
    ) -> io::Result<(Self, Gauges)> {
        let (log, log_jobs) = mpsc::channel();
        let (snapshot, snapshot_jobs) = mpsc::channel();
        let mut core = core(Disk { log, snapshot });
        let gauges = Gauges { log_syncs: Arc::default(), peers, slow_writes: core.slow_writes() };
        let writer = |jobs: mpsc::Receiver<Job>, syncs| {
            let (files, mailbox) = (Files::new(data_dir.to_owned(), syncs), mailbox.clone());
            move || writer::run(files, &jobs, &mailbox)
        };
        let (core_mailbox, core_end) = (mailbox.clone(), EndGuard(mailbox.clone()));
        let handles = vec![
            thread("synod-log", writer(log_jobs, Arc::clone(&gauges.log_syncs)))?,
            thread("synod-snapshot", writer(snapshot_jobs, Arc::default()))?,
            thread("synod-core", move || {
                // Outlives the core: when the end is told, the state is freed and the writers have
                // no more jobs, so that whoever shuts down does not wait for that on a runtime.
                let _end = core_end;
                core.begin(&mut outputs);
                core_mailbox.run_core_thread(core);
            })?,
        ];
        Ok((Self { mailbox: mailbox.clone(), handles }, gauges))
    }

    /// Completes with the reason once the core has ended. Cancel safe.
    pub(crate) fn ended(&self) -> impl Future<Output = String> + Send + use<> {
        let mailbox = self.mailbox.clone();
        async move { mailbox.wait_for_end().await }
    }

    /// Has the core finish the requests that it has taken, and end.
    pub(crate) fn ask_to_end(&self) {
        self.mailbox.refuse_requests();
        self.mailbox.send_to_core_thread(Message::Shutdown);
    }

    /// Ends the core and waits for all threads.
    pub(crate) fn join(&mut self) {
        self.ask_to_end();
        for handle in self.handles.drain(..) {
            // A panic was printed, and handles tell it: nothing is left to do about it here.
            let _ = handle.join();
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.join();
    }
}

/// Wakes those who wait for the core thread's end, also when it panics.
struct EndGuard(Mailbox);

impl Drop for EndGuard {
    fn drop(&mut self) {
        self.0.announce_end();
    }
}

fn thread(name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    std::thread::Builder::new().name(name.to_owned()).spawn(body)
}
