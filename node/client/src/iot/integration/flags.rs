//! The flags that say what an integration forwards, and how it batches, retries and queues.

use std::time::Duration;

use clap::{Args, ValueEnum};
use mainstay_proto::mainstay::v1::delivery_policy;
use prost_reflect::Value;

use super::{changes::Changes, field};
use crate::{
    duration,
    iot::{Error, fields},
    size,
};

#[derive(Debug, Args)]
pub(super) struct SourceFlags {
    /// Description.
    #[arg(long)]
    description: Option<String>,
    /// Topic filter of the messages to forward; can be repeated. A new integration has `#`, all messages, unless it has
    /// --connection-events or --inbound-topic.
    #[arg(long, alias = "mqtt-topic", value_name = "FILTER")]
    topic: Vec<String>,
    /// Forward connect and disconnect events.
    #[arg(long)]
    connection_events: bool,
}

#[derive(Debug, Args)]
pub(super) struct DeliveryFlags {
    /// Maximum messages in one request, up to 1000 (default: 1 for a webhook, else 1000).
    #[arg(long, value_name = "N")]
    batch_size: Option<u32>,
    /// Maximum time that a batch waits to be filled, up to 60s (default: 1s for a webhook, else 10ms).
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    batch_cutoff: Option<Duration>,
    /// Retries after which a batch becomes dead letters (default: no limit).
    #[arg(long, value_name = "N", value_parser = parse_attempts)]
    retry_attempts: Option<u32>,
    /// Time between two attempts, 100ms to 1h (default: exponential backoff up to 30s).
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    retry_interval: Option<Duration>,
    /// Limit of the backlog, and of the dead letters, from 1MiB (default: what the disks can spare).
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    backlog_limit: Option<i64>,
    /// At the limit, hold the publishers or drop the oldest messages (default: hold).
    #[arg(long, value_name = "ACTION", value_enum)]
    full_backlog: Option<FullBacklog>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum FullBacklog {
    Drop,
    Hold,
}

impl SourceFlags {
    pub(super) fn add_to(&self, changes: &mut Changes) {
        changes.set_text(field::DESCRIPTION, self.description.as_deref());
        changes.set_list(field::TOPICS, &self.topic);
        changes.set_switch(field::EVENTS, self.connection_events);
    }
}

impl DeliveryFlags {
    pub(super) fn add_to(&self, changes: &mut Changes) -> Result<(), Error> {
        let count = |count: Option<u32>| count.map(|count| Value::I64(count.into()));
        let time = |time: Option<Duration>| time.map(fields::duration).transpose();
        let full_backlog = self.full_backlog.map(|action| match action {
            FullBacklog::Drop => delivery_policy::FullBacklog::DropOldest as i32,
            FullBacklog::Hold => delivery_policy::FullBacklog::HoldPublishers as i32,
        });
        changes.set(field::BATCH_SIZE, count(self.batch_size));
        changes.set(field::BATCH_CUTOFF, time(self.batch_cutoff)?);
        changes.set(field::RETRY_ATTEMPTS, count(self.retry_attempts));
        changes.set(field::RETRY_INTERVAL, time(self.retry_interval)?);
        changes.set(field::BACKLOG_LIMIT, self.backlog_limit.map(Value::I64));
        changes.set(field::FULL_BACKLOG, full_backlog.map(Value::EnumNumber));
        Ok(())
    }
}

fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    duration::parse(text).ok_or("expected a duration such as 500ms, 10s or 1m30s")
}

/// The API reads 0 as no limit, the opposite of what it would mean here.
fn parse_attempts(text: &str) -> Result<u32, &'static str> {
    let attempts = text.parse().ok().filter(|attempts| *attempts > 0);
    attempts.ok_or(
        "expected a number from 1; for no limit, omit it or use update --clear retry-attempts",
    )
}

/// The API reads 0 as the default limit.
fn parse_size(text: &str) -> Result<i64, &'static str> {
    let bytes = size::parse(text).and_then(|bytes| bytes.try_into().ok());
    let bytes = bytes.filter(|bytes| *bytes > 0);
    bytes.ok_or("expected a size such as 100MiB or 2GB")
}
