//! Signal names, and signal delivery through a self-pipe.

use std::fmt;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicI32, Ordering};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Signal(i32);

/// Common signals, by name without the `SIG` prefix.
const NAMES: [(&str, i32); 17] = [
    ("ABRT", libc::SIGABRT),
    ("ALRM", libc::SIGALRM),
    ("BUS", libc::SIGBUS),
    ("CHLD", libc::SIGCHLD),
    ("CONT", libc::SIGCONT),
    ("FPE", libc::SIGFPE),
    ("HUP", libc::SIGHUP),
    ("ILL", libc::SIGILL),
    ("INT", libc::SIGINT),
    ("KILL", libc::SIGKILL),
    ("QUIT", libc::SIGQUIT),
    ("SEGV", libc::SIGSEGV),
    ("STOP", libc::SIGSTOP),
    ("TERM", libc::SIGTERM),
    ("USR1", libc::SIGUSR1),
    ("USR2", libc::SIGUSR2),
    ("WINCH", libc::SIGWINCH),
];

/// The other standard signals, which are displayed by number.
const RARE_NAMES: [(&str, i32); 14] = [
    ("IO", libc::SIGIO),
    ("PIPE", libc::SIGPIPE),
    ("PROF", libc::SIGPROF),
    ("PWR", libc::SIGPWR),
    ("STKFLT", libc::SIGSTKFLT),
    ("SYS", libc::SIGSYS),
    ("TRAP", libc::SIGTRAP),
    ("TSTP", libc::SIGTSTP),
    ("TTIN", libc::SIGTTIN),
    ("TTOU", libc::SIGTTOU),
    ("URG", libc::SIGURG),
    ("VTALRM", libc::SIGVTALRM),
    ("XCPU", libc::SIGXCPU),
    ("XFSZ", libc::SIGXFSZ),
];

/// The real-time signals as glibc numbers them. Images rely on that, whichever C library Synod has.
const REAL_TIME_MIN: i32 = 34;
const REAL_TIME_MAX: i32 = 64;

impl Signal {
    /// A child changed state.
    pub const CHLD: Self = Self(libc::SIGCHLD);
    /// The terminal's interrupt.
    pub const INT: Self = Self(libc::SIGINT);
    /// Kills a process at once.
    pub const KILL: Self = Self(libc::SIGKILL);
    /// The terminal's request for a core dump.
    pub const QUIT: Self = Self(libc::SIGQUIT);
    /// Requests termination.
    pub const TERM: Self = Self(libc::SIGTERM);

    /// Returns the signal with this number, if it is valid.
    #[must_use]
    pub fn new(number: i32) -> Option<Self> {
        (1..=64).contains(&number).then_some(Self(number))
    }

    /// Parses a signal name, with or without `SIG`, ignoring case.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let upper = name.to_ascii_uppercase();
        let short = upper.strip_prefix("SIG").unwrap_or(&upper);
        let named = NAMES.iter().chain(&RARE_NAMES).find(|(name, _)| *name == short);
        named.map(|&(_, number)| Self(number)).or_else(|| Self::parse_real_time(short))
    }

    /// Parses names such as `RTMIN`, `RTMIN+3` and `RTMAX-1`.
    fn parse_real_time(name: &str) -> Option<Self> {
        let (base, offset) = match name.split_at_checked(5)? {
            ("RTMAX", offset) => (REAL_TIME_MAX, offset),
            ("RTMIN", offset) => (REAL_TIME_MIN, offset),
            _ => return None,
        };
        let number = if offset.is_empty() { base } else { base.checked_add(offset.parse().ok()?)? };
        (REAL_TIME_MIN..=REAL_TIME_MAX).contains(&number).then_some(Self(number))
    }

    #[must_use]
    pub const fn get(self) -> i32 {
        self.0
    }
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match NAMES.iter().find(|&&(_, number)| number == self.0) {
            Some((name, _)) => write!(f, "SIG{name}"),
            None => write!(f, "signal {}", self.0),
        }
    }
}

/// Ignores `SIGPIPE` and `SIGXFSZ`, so that such writes return an error instead. Children started
/// by [`crate::spawn`] get the default actions.
pub fn ignore_write_signals() {
    for number in [libc::SIGPIPE, libc::SIGXFSZ] {
        // SAFETY: ignoring a signal installs no handler, so nothing of ours runs on one.
        unsafe { libc::signal(number, libc::SIG_IGN) };
    }
}

/// A pipe that receives the number of each caught signal as one byte, in order. Signals may be
/// coalesced when the pipe is full.
#[derive(Debug)]
pub struct SignalPipe {
    read: OwnedFd,
}

static WRITE_END: AtomicI32 = AtomicI32::new(-1);

impl SignalPipe {
    /// Installs handlers for `signals`. Handlers are global, so this works only once per process.
    ///
    /// # Errors
    /// Fails with `AlreadyExists` on a second call, or if the process is out of file descriptors.
    pub fn install(signals: &[Signal]) -> io::Result<Self> {
        let (read, write) = io::pipe()?;
        let (read, write) = (OwnedFd::from(read), OwnedFd::from(write));
        crate::poll::set_nonblocking(&read)?;
        crate::poll::set_nonblocking(&write)?;
        let claimed =
            WRITE_END.compare_exchange(-1, write.as_raw_fd(), Ordering::SeqCst, Ordering::SeqCst);
        if claimed.is_err() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        // The handlers use the write end until the process exits.
        std::mem::forget(write);
        for signal in signals {
            install_handler(*signal)?;
        }
        Ok(Self { read })
    }

    /// Returns the signals received since the last call.
    ///
    /// # Errors
    /// Does not fail in practice, because the pipe lives as long as the process.
    pub fn drain(&self) -> io::Result<Vec<Signal>> {
        let mut signals = Vec::new();
        let mut buffer = [0; 64];
        loop {
            match rustix::io::read(&self.read, &mut buffer) {
                Ok(0) | Err(rustix::io::Errno::WOULDBLOCK) => return Ok(signals),
                Ok(count) => {
                    signals.extend(buffer[..count].iter().map(|&number| Signal(i32::from(number))));
                }
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}

impl AsFd for SignalPipe {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.read.as_fd()
    }
}

fn install_handler(signal: Signal) -> io::Result<()> {
    // SAFETY: the structure is plain data for which zero is a valid value; the handler only does
    // what POSIX allows in one (an atomic load and write(2)), and keeps errno.
    let result = unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = on_signal as extern "C" fn(libc::c_int) as usize;
        action.sa_flags = libc::SA_RESTART;
        libc::sigemptyset(&raw mut action.sa_mask);
        libc::sigaction(signal.0, &raw const action, std::ptr::null_mut())
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

extern "C" fn on_signal(number: libc::c_int) {
    let errno = errno_location();
    // SAFETY: write(2) is async-signal-safe and reads one byte of a local; errno's location is
    // this thread's own.
    unsafe {
        let saved = *errno;
        let byte = u8::try_from(number).unwrap_or(0);
        let end = WRITE_END.load(Ordering::SeqCst);
        libc::write(end, (&raw const byte).cast(), 1);
        *errno = saved;
    }
}

fn errno_location() -> *mut libc::c_int {
    // SAFETY: it returns the address of this thread's errno, which always exists.
    unsafe { libc::__errno_location() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_formats_names() {
        assert_eq!(Signal::parse("TERM"), Some(Signal::TERM));
        assert_eq!(Signal::parse("sigint"), Some(Signal::INT));
        assert_eq!(Signal::parse("NONE"), None);
        assert_eq!(Signal::KILL.to_string(), "SIGKILL");
        assert_eq!(Signal::new(0), None);
        assert_eq!(Signal::new(40).unwrap().to_string(), "signal 40");
    }

    #[test]
    fn delivers_signal_through_pipe() {
        let winch = Signal::parse("WINCH").unwrap();
        let pipe = SignalPipe::install(&[winch]).unwrap();
        assert_eq!(pipe.drain().unwrap(), []);
        let is_caught = crate::process::has_handler(std::process::id(), winch);
        assert!(is_caught);
        // SAFETY: sends a caught signal to this process.
        unsafe { libc::kill(libc::getpid(), libc::SIGWINCH) };
        crate::poll::wait(&[crate::poll::PollInterest::read(pipe.as_fd())], None).unwrap();
        assert_eq!(pipe.drain().unwrap(), [winch]);
        let again = SignalPipe::install(&[winch]).unwrap_err();
        assert_eq!(again.kind(), io::ErrorKind::AlreadyExists);
    }
}
