//! Signals, in one place and from the first moment of the process, whatever is configured.
//!
//! A thread of its own takes them, so that they are heard while a configuration is read or the log is replayed. What
//! they do: SIGINT and SIGTERM drain a node, or end a process at once that serves nobody yet; a second one cuts the drain
//! short. SIGHUP has certificates read again; where there are none it does nothing. SIGPIPE is ignored by every Rust program: a write to a closed pipe
//! is an error like others.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use mainstay_server::runtime::logging;
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::{oneshot, watch},
};

/// What signals ask for. A clone hears the same.
#[derive(Clone, Debug)]
pub(crate) struct Signals {
    end: watch::Receiver<EndSignals>,
    hangups: watch::Receiver<()>,
    is_awaited: Arc<AtomicBool>,
    ignores_hangup: bool,
}

/// Those of SIGINT and SIGTERM that came.
#[derive(Clone, Copy, Debug, Default)]
struct EndSignals {
    count: u32,
    last: &'static str,
}

struct SignalStreams {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
}

impl Signals {
    /// Begins to take signals; to be called before anything else.
    ///
    /// # Errors
    /// The operating system's, if it has no thread or no signal handler for this process.
    pub(crate) fn catch() -> io::Result<Self> {
        let ignores_hangup = ignores_hangup();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .build()?;
        let caught = {
            let _entered = runtime.enter();
            SignalStreams {
                interrupt: signal(SignalKind::interrupt())?,
                terminate: signal(SignalKind::terminate())?,
                hangup: signal(SignalKind::hangup())?,
            }
        };
        let (end, ended) = watch::channel(EndSignals::default());
        let (hang_up, hangups) = watch::channel(());
        let is_awaited = Arc::new(AtomicBool::new(false));
        let awaited = Arc::clone(&is_awaited);
        thread::Builder::new()
            .name("signals".into())
            .spawn(move || runtime.block_on(listen(caught, &awaited, &end, &hang_up)))?;
        Ok(Self {
            end: ended,
            hangups,
            is_awaited,
            ignores_hangup,
        })
    }

    /// From here on a signal to end does not end the process by itself: the caller looks at [`Signals::end`] and has
    /// something to put in order first.
    pub(crate) fn hold_end(&self) {
        self.is_awaited.store(true, Ordering::SeqCst);
    }

    /// Waits for SIGINT or SIGTERM, or finds the one that came before; gives its name.
    pub(crate) async fn end(&mut self) -> &'static str {
        self.hold_end();
        self.nth_end(1).await
    }

    /// Waits for another signal after that of [`Signals::end`], or finds the one that came before; gives its name.
    pub(super) async fn end_again(&mut self) -> &'static str {
        self.nth_end(2).await
    }

    async fn nth_end(&mut self, least: u32) -> &'static str {
        match self.end.wait_for(|signals| signals.count >= least).await {
            Ok(signals) => signals.last,
            // The thread that listens lives as long as the process.
            Err(_) => std::future::pending().await,
        }
    }

    /// Changes at each SIGHUP.
    pub(crate) fn hangups(&self) -> watch::Receiver<()> {
        self.hangups.clone()
    }

    /// Waits for a SIGHUP that says that the terminal is gone; for ever if the process was started to outlive it
    /// (`nohup`).
    pub(crate) async fn terminal_gone(&mut self) {
        if self.ignores_hangup || self.hangups.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

async fn listen(
    mut caught: SignalStreams,
    is_awaited: &AtomicBool,
    end: &watch::Sender<EndSignals>,
    hangups: &watch::Sender<()>,
) {
    loop {
        let name = tokio::select! {
            _ = caught.interrupt.recv() => "SIGINT",
            _ = caught.terminate.recv() => "SIGTERM",
            _ = caught.hangup.recv() => {
                hangups.send_replace(());
                continue;
            }
        };
        end.send_modify(|signals| {
            signals.count += 1;
            signals.last = name;
        });
        if !is_awaited.load(Ordering::SeqCst) {
            // Nobody is served, and whatever is being written would survive a power cut too.
            tracing::info!(signal = name, "ended before it served");
            logging::flush();
            std::process::exit(0);
        }
    }
}

/// Whether this process was started with SIGHUP ignored.
fn ignores_hangup() -> bool {
    const HANGUP: u64 = 1;
    let Ok(status) = std::fs::read_to_string("/proc/self/status") else {
        // macOS has no `/proc`. `nohup` also takes the output away from the terminal.
        return !io::IsTerminal::is_terminal(&io::stdout());
    };
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    ignored.is_some_and(|mask| mask & HANGUP != 0)
}

/// Waits for the end of standard input. A thread of its own does: one of the runtime's would hold its shutdown up.
pub(super) async fn end_of_stdin() {
    let (sender, ended) = oneshot::channel();
    let waiting = thread::Builder::new().name("stdin".into()).spawn(move || {
        // Its content means nothing; an error is as good as the end.
        let _read = io::copy(&mut io::stdin().lock(), &mut io::sink());
        let _gone = sender.send(());
    });
    match waiting {
        Ok(_) => {
            let _ended = ended.await;
        }
        Err(_) => std::future::pending().await,
    }
}
