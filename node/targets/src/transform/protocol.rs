//! What a node and its workers write to their pipes. Both are the same binary, so it has no version.
//!
//! A frame is a length (u32, little-endian) and its bytes. The node writes a job as one frame; the worker reads all of it, then
//! writes a [`Reply`] byte and a frame for each step.

use std::time::Duration;

use mainstay_core::state::integrations::MessageId;

/// The first argument of a worker. The second is its memory limit in bytes.
pub(super) const WORKER_ARGUMENT: &str = "--transform-worker";
/// CPU time for one message, and for compiling.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(1);
pub(super) const EXIT_TIME_LIMIT: u8 = 3;
pub(super) const EXIT_PANIC: u8 = 4;

pub(super) struct Job<'a> {
    pub(super) program: &'a str,
    /// The worker stops before a message whose results would exceed one of these, unless they are the first.
    pub(super) max_results: u32,
    pub(super) max_bytes: u32,
    /// Each reply is written at once, so that a crash can be attributed to its message.
    pub(super) is_stepwise: bool,
    /// The worker also replies with warnings.
    pub(super) is_trial: bool,
    /// The bits of the optional MQTT 5 properties that the target sends.
    pub(super) sent_properties: u64,
    pub(super) messages: Vec<JobMessage<'a>>,
}

#[derive(Clone, Copy)]
pub(super) struct JobMessage<'a> {
    pub(super) id: MessageId,
    pub(super) offset: u64,
    /// Encoded.
    pub(super) record: &'a [u8],
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reply {
    Compiled,
    /// With the error. It ends the job.
    Invalid,
    /// With the encoded records of one message's results. Each has the form of a frame.
    Results,
    /// With the error of one message.
    Failed,
    /// With its text.
    Warning,
    End,
}

impl<'a> Job<'a> {
    pub(super) fn to_frame(&self) -> Vec<u8> {
        let sizes = self.messages.iter().map(|one| one.record.len() + 28);
        let mut out = Vec::with_capacity(sizes.sum::<usize>() + self.program.len() + 18);
        out.extend([0; 4]);
        out.extend(self.max_results.to_le_bytes());
        out.extend(self.max_bytes.to_le_bytes());
        out.extend([self.is_stepwise, self.is_trial].map(u8::from));
        out.extend(self.sent_properties.to_le_bytes());
        write_frame(&mut out, self.program.as_bytes());
        for message in &self.messages {
            out.extend(message.id.0);
            out.extend(message.offset.to_le_bytes());
            write_frame(&mut out, message.record);
        }
        let length = out.len() as u32 - 4;
        out[..4].copy_from_slice(&length.to_le_bytes());
        out
    }

    /// `bytes` are those of the frame.
    pub(super) fn decode(mut bytes: &'a [u8]) -> Option<Self> {
        let bytes = &mut bytes;
        let mut job = Self {
            max_results: u32::from_le_bytes(take(bytes)?),
            max_bytes: u32::from_le_bytes(take(bytes)?),
            is_stepwise: take(bytes)? == [1],
            is_trial: take(bytes)? == [1],
            sent_properties: u64::from_le_bytes(take(bytes)?),
            program: std::str::from_utf8(&take_frame(bytes)?[4..]).ok()?,
            messages: Vec::new(),
        };
        while let Some(id) = take(bytes) {
            job.messages.push(JobMessage {
                id: MessageId(id),
                offset: u64::from_le_bytes(take(bytes)?),
                record: &take_frame(bytes)?[4..],
            });
        }
        Some(job)
    }
}

impl Reply {
    pub(super) fn decode(byte: u8) -> Option<Self> {
        let all = [
            Self::Compiled,
            Self::Invalid,
            Self::Results,
            Self::Failed,
            Self::Warning,
            Self::End,
        ];
        all.into_iter().find(|reply| *reply as u8 == byte)
    }

    pub(super) fn write(self, out: &mut Vec<u8>, bytes: &[u8]) {
        out.push(self as u8);
        write_frame(out, bytes);
    }
}

/// The next frame, with its length.
pub(super) fn take_frame<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u32::from_le_bytes(*bytes.first_chunk()?);
    bytes.split_off(..length as usize + 4)
}

fn write_frame(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend((bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}
