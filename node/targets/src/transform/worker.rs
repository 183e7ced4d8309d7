//! The worker process: limits itself, then runs jobs until its standard input closes.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read, Write},
    os::fd::AsFd,
    process::ExitCode,
    sync::atomic::{AtomicU64, Ordering},
    thread::{self, Thread},
    time::{Duration, Instant},
};

use rustix::{
    process::{Resource, Rlimit, getrlimit, setrlimit},
    time::{ClockId, clock_gettime},
};

use super::{
    input::InputObject,
    protocol::{EXIT_PANIC, EXIT_TIME_LIMIT, Job, Reply, TIME_LIMIT, WORKER_ARGUMENT},
    results::{self, Warnings},
    stored::{self, Compiled},
};

const STACK_BYTES: usize = 16 << 20;
/// The node's own threads come first, but a busy node still transforms.
const NICENESS: i32 = 5;
/// A job ends with the message at which it has taken so long, so that other integrations get their turn.
const TURN: Duration = Duration::from_millis(100);
const WATCH_PAUSE: Duration = Duration::from_millis(50);
const CACHED_PROGRAMS: usize = 32;
/// An error may quote a large value.
const ERROR_BYTES: usize = 400;

/// Changes with each message and each compilation, and is 0 between jobs.
static STEP: AtomicU64 = AtomicU64::new(0);

struct Worker {
    /// Unlike `Stdout`, it does not write at each newline.
    output: File,
    watchdog: Thread,
    steps: u64,
}

/// `None` unless a node started this process as a worker.
pub fn run_if_worker() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    arguments.next().filter(|first| first == WORKER_ARGUMENT)?;
    let memory_bytes = arguments.next()?.to_str()?.parse().ok()?;
    Some(run(memory_bytes).unwrap_or_else(|error| {
        let _ = write!(io::stderr(), "{error}");
        ExitCode::FAILURE
    }))
}

fn run(memory_bytes: u64) -> io::Result<ExitCode> {
    let output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    confine(memory_bytes)?;
    let watchdog = thread::Builder::new().stack_size(128 << 10).spawn(watch)?;
    let mut worker = Worker {
        output,
        watchdog: watchdog.thread().clone(),
        steps: 0,
    };
    let jobs = thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(move || worker.serve())?;
    jobs.join().map_or(Ok(EXIT_PANIC.into()), |ended| {
        ended.map(|()| ExitCode::SUCCESS)
    })
}

/// jq has no function that opens a file or a socket. Without descriptors, a bug in the interpreter cannot do so either.
fn confine(memory_bytes: u64) -> io::Result<()> {
    // These are not needed for safety, and a container may refuse them.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::set_name(c"mainstay-jq");
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let _ = rustix::process::nice(NICENESS);
    // On macOS this limit would count reserved address space, so only the time limit ends a program that grows.
    if cfg!(target_os = "linux") {
        lower_limit(Resource::Data, memory_bytes)?;
    }
    lower_limit(Resource::Core, 0)?;
    lower_limit(Resource::Nofile, 0)
}

fn lower_limit(resource: Resource, limit: u64) -> io::Result<()> {
    let hard = getrlimit(resource).maximum;
    let limit = Some(hard.map_or(limit, |hard| hard.min(limit)));
    Ok(setrlimit(
        resource,
        Rlimit {
            current: limit,
            maximum: limit,
        },
    )?)
}

/// Counts CPU time, so that a busy or frozen machine makes no dead letters.
fn watch() {
    let cpu_time =
        || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
    let (mut watched, mut since) = (0, Duration::ZERO);
    loop {
        match STEP.load(Ordering::Relaxed) {
            0 => thread::park(),
            step if step != watched => (watched, since) = (step, cpu_time()),
            _ if cpu_time().saturating_sub(since) >= TIME_LIMIT => {
                std::process::exit(EXIT_TIME_LIMIT.into())
            }
            _ => {}
        }
        thread::sleep(WATCH_PAUSE);
    }
}

impl Worker {
    fn serve(&mut self) -> io::Result<()> {
        let (mut input, mut length) = (io::stdin().lock(), [0; 4]);
        let mut programs = BTreeMap::new();
        while input.read_exact(&mut length).is_ok() {
            let mut frame = vec![0; u32::from_le_bytes(length) as usize];
            input.read_exact(&mut frame)?;
            let job = Job::decode(&frame).ok_or(io::ErrorKind::InvalidData)?;
            self.begin_step();
            self.watchdog.unpark();
            if !programs.contains_key(job.program) {
                if programs.len() >= CACHED_PROGRAMS {
                    programs.clear();
                }
                programs.insert(job.program.to_owned(), stored::compile(job.program));
            }
            let mut out = Vec::with_capacity(frame.len());
            match &programs[job.program] {
                Ok(compiled) => self.run_job(compiled, &job, &mut out)?,
                Err(error) => Reply::Invalid.write(&mut out, shortened(error)),
            }
            STEP.store(0, Ordering::Relaxed);
            self.output.write_all(&out)?;
        }
        Ok(())
    }

    fn run_job(&mut self, compiled: &Compiled, job: &Job<'_>, out: &mut Vec<u8>) -> io::Result<()> {
        Reply::Compiled.write(out, &[]);
        if job.is_trial {
            for warning in compiled.program.warnings().take(results::MAX_WARNINGS) {
                Reply::Warning.write(out, shortened(&warning));
            }
        }
        let (started, mut records) = (Instant::now(), Vec::new());
        let (mut count, mut bytes) = (0, 0);
        let mut object = InputObject::default();
        for message in &job.messages {
            if job.is_stepwise {
                self.output.write_all(&std::mem::take(out))?;
            }
            self.begin_step();
            records.clear();
            let mut warnings = job.is_trial.then(Warnings::new);
            let transformed = results::transform(
                (compiled, job.sent_properties),
                *message,
                &mut object,
                &mut records,
                warnings.as_mut(),
            );
            for warning in warnings.iter().flatten() {
                Reply::Warning.write(out, shortened(warning));
            }
            match transformed {
                Ok(new) => {
                    let is_first = count == 0;
                    (count, bytes) = (count + new, bytes + records.len());
                    if !is_first && (count > job.max_results || bytes > job.max_bytes as usize) {
                        break;
                    }
                    Reply::Results.write(out, &records);
                }
                Err(error) => Reply::Failed.write(out, shortened(&error)),
            }
            if started.elapsed() >= TURN {
                break;
            }
        }
        Reply::End.write(out, &[]);
        Ok(())
    }

    fn begin_step(&mut self) {
        self.steps += 1;
        STEP.store(self.steps, Ordering::Relaxed);
    }
}

fn shortened(error: &str) -> &[u8] {
    &error.as_bytes()[..error.floor_char_boundary(ERROR_BYTES)]
}
