//! A low scheduling priority for work that can wait, so that consensus and connected clients get the CPU first.

use std::{io, panic::resume_unwind, thread};

/// Lowers the priority of the calling thread permanently. Threads that it starts inherit that priority.
///
/// It does nothing on macOS, where all threads of a process share one nice value.
pub fn lower_priority() {
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{getpid, getpriority_process, setpriority_process};

        /// Where threads compete for a core, this leaves about a tenth of a normal thread's share.
        const NICE_INCREMENT: i32 = 10;

        // Relative to the main thread, since an operator may have set the node's nice value.
        if let Ok(nice) = getpriority_process(Some(getpid())) {
            // If a sandbox forbids this, the thread only competes harder.
            let _ = setpriority_process(Some(rustix::thread::gettid()), nice + NICE_INCREMENT);
        }
    }
}

/// Blocks until `work` has run at the low priority. It gets a new thread, because raising a priority again needs a privilege.
pub(crate) fn run_at_low_priority<T: Send>(
    thread_name: &str,
    work: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    thread::scope(|scope| {
        let builder = thread::Builder::new().name(thread_name.to_owned());
        let worker = builder.spawn_scoped(scope, || {
            lower_priority();
            work()
        })?;
        worker.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use rustix::{process::getpriority_process, thread::gettid};

    use super::*;

    #[test]
    fn only_the_work_gets_the_low_priority_and_only_once() {
        let own_nice = || Ok(getpriority_process(Some(gettid()))?);
        let normal = own_nice().unwrap();
        let low = (normal + 10).min(19);
        assert_eq!(run_at_low_priority("work", own_nice).unwrap(), low);
        let nested = run_at_low_priority("outer", || run_at_low_priority("inner", own_nice));
        assert_eq!(nested.unwrap(), low);
        assert_eq!(own_nice().unwrap(), normal);
    }
}
