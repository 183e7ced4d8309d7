//! A worker process as the node sees it. Dropping it kills the process.

use std::{
    io,
    os::unix::process::ExitStatusExt,
    path::PathBuf,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use mainstay_core::forwarding::{Message, Transformed};
use rustix::process::Signal;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdin, ChildStdout, Command},
    time::timeout,
};

use super::protocol::{
    EXIT_PANIC, EXIT_TIME_LIMIT, Job, Reply, TIME_LIMIT, WORKER_ARGUMENT, take_frame,
};

/// For a worker that gets no CPU time, or was stopped.
const JOB_TIMEOUT: Duration = Duration::from_secs(30);
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Process {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    memory_bytes: u64,
}

/// What a worker has replied to a job.
#[derive(Default)]
pub(super) struct Replies {
    pub(super) is_compiled: bool,
    pub(super) transformed: Vec<Transformed>,
    pub(super) warnings: Vec<String>,
}

pub(super) enum JobError {
    /// The program does not compile.
    Invalid(String),
    /// The program has ended the process. The text says how, as a predicate.
    Crashed(String),
    /// Something else has.
    Lost(String),
}

impl Process {
    pub(super) fn start(memory_bytes: u64) -> io::Result<Self> {
        // It is this very binary, also after an upgrade has replaced the file.
        let own = Some(PathBuf::from("/proc/self/exe")).filter(|path| path.exists());
        let mut child = Command::new(own.map_or_else(std::env::current_exe, Ok)?)
            .arg0("mainstay")
            .args([WORKER_ARGUMENT, &memory_bytes.to_string()])
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (input, output) = pipes.ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Self {
            child,
            input,
            output: BufReader::with_capacity(64 << 10, output),
            memory_bytes,
        })
    }

    /// `messages` are those of the job. After an error, `replies` has what came before it.
    pub(super) async fn run(
        &mut self,
        job: &Job<'_>,
        messages: &[Message],
        replies: &mut Replies,
    ) -> Result<(), JobError> {
        match timeout(JOB_TIMEOUT, self.exchange(job, messages, replies)).await {
            Ok(Ok(None)) => Ok(()),
            Ok(Ok(Some(error))) => Err(JobError::Invalid(error)),
            Ok(Err(error)) => Err(match timeout(EXIT_TIMEOUT, self.wait()).await {
                Ok(Ok((status, stderr))) => self.cause(status, &stderr),
                _ => JobError::Lost(error.to_string()),
            }),
            Err(_) => Err(JobError::Lost(format!(
                "no response within {JOB_TIMEOUT:?}"
            ))),
        }
    }

    /// Returns the error if the program does not compile.
    async fn exchange(
        &mut self,
        job: &Job<'_>,
        messages: &[Message],
        replies: &mut Replies,
    ) -> io::Result<Option<String>> {
        self.input.write_all(&job.to_frame()).await?;
        let mut bytes = Vec::new();
        loop {
            let reply =
                Reply::decode(self.output.read_u8().await?).ok_or(io::ErrorKind::InvalidData)?;
            bytes.resize(self.output.read_u32_le().await? as usize, 0);
            self.output.read_exact(&mut bytes).await?;
            let text = || String::from_utf8_lossy(&bytes);
            match (reply, messages.get(replies.transformed.len())) {
                (Reply::Compiled, _) => replies.is_compiled = true,
                (Reply::Invalid, _) => return Ok(Some(text().into_owned())),
                (Reply::Warning, _) => replies.warnings.push(text().into_owned()),
                (Reply::End, _) => return Ok(None),
                (Reply::Failed, Some(_)) => replies
                    .transformed
                    .push(Err(format!("the transform failed: {}", text()))),
                (Reply::Results, Some(original)) => {
                    let mut rest = &bytes[..];
                    let records = std::iter::from_fn(|| take_frame(&mut rest));
                    let results = records
                        .zip(0..)
                        .map(|(record, number)| original.nth_result(number, record.into()));
                    replies.transformed.push(Ok(results.collect()));
                }
                (Reply::Failed | Reply::Results, None) => {
                    return Err(io::ErrorKind::InvalidData.into());
                }
            }
        }
    }

    async fn wait(&mut self) -> io::Result<(ExitStatus, String)> {
        let mut text = Vec::new();
        if let Some(stderr) = self.child.stderr.take() {
            stderr.take(1024).read_to_end(&mut text).await?;
        }
        Ok((
            self.child.wait().await?,
            String::from_utf8_lossy(&text).into_owned(),
        ))
    }

    /// Rust aborts when the stack or the memory is exhausted, and says which.
    fn cause(&self, status: ExitStatus, stderr: &str) -> JobError {
        let is_aborted = status.signal() == Some(Signal::ABORT.as_raw());
        let is_panic = status.code() == Some(EXIT_PANIC.into());
        let is_out_of_memory = is_aborted && stderr.contains("memory allocation")
            || is_panic && stderr.contains("capacity overflow");
        JobError::Crashed(if status.code() == Some(EXIT_TIME_LIMIT.into()) {
            format!(
                "exceeded its limit of {} s of CPU time",
                TIME_LIMIT.as_secs()
            )
        } else if is_aborted && stderr.contains("overflowed its stack") {
            "recursed too deeply".to_owned()
        } else if is_out_of_memory {
            format!(
                "exceeded its limit of {} MiB of memory",
                self.memory_bytes >> 20
            )
        } else if is_panic || status.signal() == Some(Signal::SEGV.as_raw()) {
            "crashed the jq interpreter".to_owned()
        } else {
            return JobError::Lost(format!("{status} {}", stderr.trim()).trim_end().to_owned());
        })
    }
}
