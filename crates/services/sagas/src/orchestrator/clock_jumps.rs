//! Shifts the times of running sagas when the wall clock is set.

use super::Orchestrator;

impl Orchestrator {
    /// Moves all sagas to the current timebase, if it has changed. They are also written, because the
    /// jump cannot be detected after a reboot.
    pub(super) fn follow_wall_clock(&mut self) {
        let timebase = self.clock.now().timebase;
        let Some(jump_ms) = timebase.jump_ms(self.timebase).filter(|ms| *ms != 0) else { return };
        tracing::info!(
            app = &*self.app_name,
            jump_ms,
            "the wall clock was set; shifting saga deadlines"
        );
        (self.timebase, self.now_ms) = (timebase, self.clock.in_timebase(timebase));
        self.last_warning_ms = None;
        for running in self.running.values_mut() {
            running.is_dirty |= running.record.convert_to_timebase(timebase);
        }
        for id in self.running.keys().cloned().collect::<Vec<_>>() {
            self.drive(&id);
        }
    }
}
