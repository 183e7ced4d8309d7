//! The connections to one Kafka cluster, and one attempt to store messages there.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use krafka::{
    CloseOptions, Compression, Kafka, KrafkaError, Record,
    admin::ListTopicsOptions,
    producer::{Acks, murmur2},
};
use mainstay_core::forwarding::Message;
use tokio::time::{Instant, timeout};

use super::{
    batch::{Batch, MAX_DELTA_BYTES},
    errors,
    record::Encoder,
    settings::Settings,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MISSING_TOPIC_TIMEOUT: Duration = Duration::from_secs(3);
/// Allows for a request to a leader that has failed, and another to its successor. Throttled time does not count.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(20);
/// The longest throttle that krafka honours.
const MAX_THROTTLE: Duration = Duration::from_secs(300);
/// A shorter throttle is not shown in the status.
const REPORTED_THROTTLE: Duration = Duration::from_secs(5);
const THROTTLE_POLL: Duration = Duration::from_secs(1);
/// krafka's producer does not look for added partitions. This is the interval of Java's.
const METADATA_MAX_AGE: Duration = Duration::from_secs(300);
/// The largest is the metadata of all topics.
const MAX_RESPONSE_BYTES: usize = 16 * 1024 * 1024;
/// Above the largest payload in base64, and below Kafka's default request limit, at which it closes the connection.
const MAX_RECORD_BYTES: usize = 32 * 1024 * 1024;
/// What `Record::estimated_size` adds for the batch, beside the topic's name.
const ESTIMATED_BATCH_BYTES: usize = 64;
/// Upper bounds of the headers of a request, with its client ID and topic, and of those of each partition's batch in it.
const REQUEST_HEADER_BYTES: usize = 512;
const BATCH_HEADER_BYTES: usize = 128;
/// Below the lowest request limit of a known server, that of Azure Event Hubs.
const LARGE_REQUEST_BYTES: usize = 1_000_000;

const STALE_OFFSET: &str =
    "Kafka confirmed a record at the offset of an earlier one, so it may not have stored it";

/// A producer is used again only after [`Outcome::keeps_producer`]. Otherwise, as after [`Self::produce`] was cancelled, records may
/// still be queued.
///
/// After a refused batch, krafka keeps its producer ID, raises the epoch and restarts at sequence 0. Redpanda can then take a new
/// batch for the repeat of one with the same sequence numbers, and confirm it without storing it. A new producer has another ID.
/// But krafka sends the halves of a split batch by itself, so the offset of each confirmation is checked too.
pub(super) struct Producer {
    settings: Arc<Settings>,
    cluster: Kafka,
    client: Arc<krafka::producer::Producer>,
    /// See [`Batch`].
    accepted: usize,
    /// The offset of the last stored record in each partition.
    last_offsets: BTreeMap<i32, i64>,
    refreshed_at: Instant,
}

/// What became of the messages of an attempt, by their indexes. Those that it does not name can be sent again.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) delivered: Vec<usize>,
    pub(super) rejected: Vec<(usize, String)>,
    /// A batch was rejected for one of its records, and Kafka did not say which.
    pub(super) batch_rejection: Option<&'static str>,
    pub(super) fault: Option<String>,
    /// Other records may not meet the fault.
    pub(super) is_deferred: bool,
    /// The partition and offset of a delivered message.
    pub(super) position: Option<(i32, i64)>,
    /// Kafka has stored every batch as it was first sent.
    pub(super) keeps_producer: bool,
}

/// The records for one partition, with the indexes of their messages.
#[derive(Debug)]
struct PartitionRecords {
    records: Vec<(usize, Record)>,
    bytes: usize,
}

impl Producer {
    pub(super) async fn connect(settings: Arc<Settings>) -> Result<Self, String> {
        let describe = |error: KrafkaError| errors::describe(&error, settings.topic());
        let builder = Kafka::builder(settings.resolve().await?)
            .client_id(format!(
                "mainstay-{}",
                settings.context().integration.id.as_str()
            ))
            .security(settings.security()?)
            .connect_timeout(CONNECT_TIMEOUT)
            .request_timeout(REQUEST_TIMEOUT)
            .metadata_topic_cache_ttl(None)
            .max_response_size(MAX_RESPONSE_BYTES);
        let cluster = timeout(CONFIRM_TIMEOUT, builder.connect())
            .await
            .unwrap_or_else(|_| Err(KrafkaError::timeout("connecting")))
            .map_err(|error| settings.with_advice(describe(error)))?;
        // Only `flush` ends a batch, and only `wait` gives up on it.
        let builder = cluster
            .producer()
            .acks(Acks::All)
            .idempotent(settings.is_idempotent())
            .compression(Compression::None)
            .metrics_push(false)
            .linger(MAX_THROTTLE)
            .delivery_timeout(2 * MAX_THROTTLE)
            .max_block(MISSING_TOPIC_TIMEOUT)
            .batch_size(MAX_RECORD_BYTES)
            .max_request_size(2 * MAX_RECORD_BYTES)
            .buffer_memory(2 * MAX_RECORD_BYTES);
        let Ok(client) = timeout(REQUEST_TIMEOUT, builder.build()).await else {
            return Err("the bootstrap server responded, but no Kafka broker issued a producer ID; check that the \
                        addresses in advertised.listeners are reachable from every node"
                .into());
        };
        let client = Arc::new(client.map_err(describe)?);
        Ok(Self {
            settings,
            cluster,
            client,
            accepted: 0,
            last_offsets: BTreeMap::new(),
            refreshed_at: Instant::now(),
        })
    }

    /// Sends the first messages of each partition. `on_throttle` is called while a quota delays them for long.
    pub(super) async fn produce(
        &mut self,
        messages: &[Message],
        on_throttle: impl Fn(),
    ) -> Result<Outcome, String> {
        let mut outcome = Outcome::default();
        let partitions = self.count_partitions().await?;
        let batches = self.batches(messages, partitions, &mut outcome);
        let largest = batches.iter().map(|batch| batch.bytes).max().unwrap_or(0);
        let bytes: usize = batches.iter().map(|batch| batch.bytes).sum();
        let before = self.client.metrics();
        let unsplit = before.producer.batches_sent + batches.len() as u64;

        let mut handles = Vec::with_capacity(messages.len());
        for PartitionRecords { records, .. } in batches {
            let is_alone = records.len() == 1;
            for (index, record) in records {
                let handle = self
                    .client
                    .enqueue(record)
                    .await
                    .map_err(|error| self.describe(&error))?;
                handles.push((index, is_alone, handle));
            }
        }
        if !self
            .wait(before.connections.throttle_delay_ms, on_throttle)
            .await
        {
            outcome.fault = Some(self.describe_silence(bytes).await);
            outcome.is_deferred = bytes > LARGE_REQUEST_BYTES;
            abort(&self.client).await;
        }

        let sent = handles.len();
        for (index, is_alone, handle) in handles {
            match handle.await {
                Ok(stored) => self.confirm(index, (stored.partition, stored.offset), &mut outcome),
                Err(error) => match errors::rejection(&error) {
                    Some(reason) if is_alone => outcome.rejected.push((index, reason.into())),
                    Some(reason) => outcome.batch_rejection = Some(reason),
                    None if outcome.fault.is_none() => {
                        outcome.fault = Some(self.describe(&error));
                        outcome.is_deferred = errors::is_about_time(&error);
                    }
                    None => {}
                },
            }
        }
        // A new producer also starts with small batches again: the topic's limit may have been lowered.
        outcome.keeps_producer = outcome.fault.is_none()
            && outcome.delivered.len() == sent
            && self.client.metrics().producer.batches_sent == unsplit;
        self.accepted = self.accepted.max(largest);
        Ok(outcome)
    }

    /// Counts a confirmed record as delivered if its offset is new.
    fn confirm(&mut self, index: usize, (partition, offset): (i32, i64), outcome: &mut Outcome) {
        // A server that reports no offsets gives -1 for every record.
        let last = self.last_offsets.entry(partition).or_insert(-1);
        if *last >= 0 && offset <= *last {
            // The later records of the partition are repeated too, so that their last copies are in order.
            *last = i64::MAX;
            outcome.fault.get_or_insert_with(|| STALE_OFFSET.to_owned());
            return;
        }
        *last = offset;
        outcome.delivered.push(index);
        outcome.position = Some((partition, offset));
    }

    async fn count_partitions(&mut self) -> Result<usize, String> {
        if self.refreshed_at.elapsed() >= METADATA_MAX_AGE {
            self.refreshed_at = Instant::now();
            // This refreshes krafka's cache. If it fails, the cached partitions still work.
            let options = ListTopicsOptions::default().timeout(MISSING_TOPIC_TIMEOUT);
            let _ = self.cluster.admin().list_topics(options).await;
        }
        let partitions = self.client.partitions_for(self.settings.topic()).await;
        Ok(partitions
            .map_err(|error| self.describe(&error))?
            .len()
            .max(1))
    }

    /// All of them together fit into one request. Records that never would are rejected here.
    fn batches(
        &self,
        messages: &[Message],
        partitions: usize,
        outcome: &mut Outcome,
    ) -> Vec<PartitionRecords> {
        let (topic, integration) = (self.settings.topic(), &self.settings.context().integration);
        let mut encoder = Encoder::new(topic, self.settings.format());
        let mut batches = BTreeMap::new();
        let max_request = self.settings.max_request_bytes().unwrap_or(usize::MAX);
        let mut request_bytes = REQUEST_HEADER_BYTES;
        for (index, message) in messages.iter().enumerate() {
            let (id, source) = message.decode(integration);
            // Java's default partitioner.
            let partition =
                ((murmur2(source.key().as_bytes()) & 0x7fff_ffff) as usize % partitions) as i32;
            let (batch, records) = batches
                .entry(partition)
                .or_insert_with(|| (Batch::new(self.accepted), Vec::new()));
            if batch.is_closed() {
                continue;
            }
            let record = encoder.encode(id, &source).partition(partition);
            let size =
                record.estimated_size() - topic.len() - ESTIMATED_BATCH_BYTES - MAX_DELTA_BYTES;
            let added = size
                + MAX_DELTA_BYTES
                + if records.is_empty() {
                    BATCH_HEADER_BYTES
                } else {
                    0
                };
            let alone = REQUEST_HEADER_BYTES + BATCH_HEADER_BYTES + size + MAX_DELTA_BYTES;
            if alone > max_request {
                let reason = format!(
                    "the record needs a request of {alone} bytes, and the limit is {max_request}; \
                     raise --max-request-bytes if the server allows"
                );
                outcome.rejected.push((index, reason));
            } else if size > MAX_RECORD_BYTES {
                let reason = format!(
                    "the record is too large: {size} bytes, and the limit is {MAX_RECORD_BYTES}"
                );
                outcome.rejected.push((index, reason));
            } else if let Err(error) = record.validate() {
                outcome
                    .rejected
                    .push((index, format!("not a valid Kafka record: {error}")));
            } else if request_bytes + added > max_request {
                batch.close();
            } else if batch.push(size) {
                request_bytes += added;
                records.push((index, record));
            }
        }
        let batches = batches
            .into_values()
            .filter(|(_, records)| !records.is_empty());
        batches
            .map(|(batch, mut records)| {
                let sizes = batch.safe_prefix();
                records.truncate(sizes.len());
                PartitionRecords {
                    records,
                    bytes: sizes.iter().sum(),
                }
            })
            .collect()
    }

    /// Sends what is queued, and returns whether every record got its result in time. Giving up during a throttle would
    /// store the batch twice, and exceed the quota further.
    async fn wait(&self, throttled_before_ms: u64, on_throttle: impl Fn()) -> bool {
        let started = Instant::now();
        let mut flush = std::pin::pin!(self.client.flush());
        while timeout(THROTTLE_POLL, &mut flush).await.is_err() {
            let total_ms = self.client.metrics().connections.throttle_delay_ms;
            let throttled = Duration::from_millis(total_ms.saturating_sub(throttled_before_ms));
            if throttled >= REPORTED_THROTTLE {
                on_throttle();
            }
            if started.elapsed() >= CONFIRM_TIMEOUT + throttled.min(MAX_THROTTLE) {
                return false;
            }
        }
        true
    }

    /// krafka is still retrying and has reported nothing, but each retry has refreshed its metadata.
    async fn describe_silence(&self, request_bytes: usize) -> String {
        let partitions = match self.client.partitions_for(self.settings.topic()).await {
            Ok(partitions) => partitions,
            Err(error @ KrafkaError::Broker { .. }) => return self.describe(&error),
            Err(_) => Vec::new(),
        };
        let advice = if let Some(one) = partitions.iter().find(|one| one.leader < 0) {
            format!(
                "partition {} has no leader; check its brokers",
                one.partition
            )
        } else if let Some(one) = partitions
            .iter()
            .find(|one| one.isr.len() < one.replicas.len())
        {
            let (number, in_sync, all) = (one.partition, one.isr.len(), one.replicas.len());
            format!(
                "partition {number} has {in_sync} of {all} replicas in sync; check its brokers and min.insync.replicas"
            )
        } else if request_bytes > LARGE_REQUEST_BYTES {
            format!(
                "the server may close the connection at a request of {request_bytes} bytes; set --max-request-bytes to \
                 its limit, or check that its brokers are reachable at their advertised.listeners"
            )
        } else {
            "check that its brokers run, and are reachable at their advertised.listeners".into()
        };
        format!(
            "Kafka did not confirm the records within {} s: {advice}",
            CONFIRM_TIMEOUT.as_secs()
        )
    }

    fn describe(&self, error: &KrafkaError) -> String {
        errors::describe(error, self.settings.topic())
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        // Otherwise krafka would retry queued records until its delivery timeout. The task ends at once.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let client = Arc::clone(&self.client);
            runtime.spawn(async move { abort(&client).await });
        }
    }
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer")
            .field("accepted", &self.accepted)
            .finish_non_exhaustive()
    }
}

/// Fails every record that has no result yet.
async fn abort(client: &krafka::producer::Producer) {
    // The error only says that there were such records.
    let _ = client
        .close_with(CloseOptions::new().timeout(Duration::ZERO))
        .await;
}
