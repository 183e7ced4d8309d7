//! Contents of some messages, one behind the other, as they lie on disk.
//!
//! They are written, found and removed together: sled takes 20 us for a record of any size. A chunk is removed with the
//! last message in it.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use mainstay_core::{
    protocol::{
        body::{Body, Expiry, Metadata},
        topic::TopicName,
    },
    state::persistent_sessions::{Content, ContentStore},
    time::{ClusterTime, WallTime},
};

use super::disk::{ChunkId, Disk};

/// A content is the lengths of topic and payload (u32 each), topic and payload. These are flags in the first length.
/// The length of the properties (u32) and the properties follow the payload, and then
/// the deadline (u64) and the interval (u32).
const HAS_METADATA: u32 = 1 << 31;
const HAS_EXPIRY: u32 = 1 << 30;

/// A chunk on disk, held by its messages.
#[derive(Debug)]
pub(super) struct Chunk {
    pub(super) id: ChunkId,
    /// Messages that were written into it.
    pub(super) count: usize,
    pub(super) disk: Arc<Disk>,
}

impl ContentStore for Chunk {
    fn read(&self, at: u32) -> Option<Content> {
        let bytes = match self.disk.read(self.id) {
            Ok(bytes) => bytes,
            Err(error) => {
                tracing::error!(%error, "a queued message cannot be read back");
                return None;
            }
        };
        let content = decode(&bytes, at);
        if content.is_none() {
            tracing::error!(at, "a queued message is damaged or missing on disk");
        }
        content
    }

    fn count(&self) -> usize {
        self.count
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.disk.forget(self.id);
    }
}

/// Adds a content; where it begins.
pub(super) fn encode(chunk: &mut Vec<u8>, content: &Content) -> u32 {
    let length = |bytes: usize| u32::try_from(bytes).unwrap_or(u32::MAX);
    let at = chunk.len();
    let (topic, body) = (content.topic.as_str().as_bytes(), &content.body);
    let flags = body.metadata.as_ref().map_or(0, |_| HAS_METADATA)
        | body.expiry().map_or(0, |_| HAS_EXPIRY);
    chunk.extend_from_slice(&(length(topic.len()) | flags).to_le_bytes());
    chunk.extend_from_slice(&length(body.payload.len()).to_le_bytes());
    chunk.extend_from_slice(topic);
    chunk.extend_from_slice(&body.payload);
    if let Some(metadata) = &body.metadata {
        chunk.extend_from_slice(&length(metadata.properties.len()).to_le_bytes());
        chunk.extend_from_slice(&metadata.properties);
    }
    if let Some(expiry) = body.expiry() {
        chunk.extend_from_slice(&expiry.at.0.to_le_bytes());
        chunk.extend_from_slice(&expiry.seconds.to_le_bytes());
        chunk.extend_from_slice(&expiry.wall.0.to_le_bytes());
    }
    length(at)
}

fn decode(chunk: &[u8], at: u32) -> Option<Content> {
    let mut rest = chunk.get(usize::try_from(at).ok()?..)?;
    let (first, payload_length) = (rest.try_get_u32_le().ok()?, rest.try_get_u32_le().ok()?);
    let topic = rest.split_off(..(first & !(HAS_METADATA | HAS_EXPIRY)) as usize)?;
    let mut body = Body::from(Bytes::copy_from_slice(
        rest.split_off(..payload_length as usize)?,
    ));
    if first & HAS_METADATA != 0 {
        let length = rest.try_get_u32_le().ok()?;
        let properties = Bytes::copy_from_slice(rest.split_off(..length as usize)?);
        let mut expiry = None;
        if first & HAS_EXPIRY != 0 {
            let at = ClusterTime(rest.try_get_u64_le().ok()?);
            expiry = Some(Expiry {
                at,
                seconds: rest.try_get_u32_le().ok()?,
                wall: WallTime(rest.try_get_i64_le().ok()?),
            });
        }
        body.metadata = Some(Arc::new(Metadata { properties, expiry }));
    }
    let topic = TopicName::new(std::str::from_utf8(topic).ok()?).ok()?;
    Some(Content { topic, body })
}

#[cfg(test)]
mod tests {
    use mainstay_core::protocol::body::BodyRef;

    use super::*;

    #[test]
    fn properties_and_expiry_are_read_back_and_cost_other_messages_nothing() {
        let content = |properties, expiry| Content {
            topic: TopicName::new("a/b").unwrap(),
            body: BodyRef {
                payload: b"payload",
                properties,
                expiry,
            }
            .to_body(ClusterTime(7), None),
        };
        let contents = [
            content(b"", None),
            content(b"\x01\x01", None),
            content(b"", Some(9)),
            content(b"\x01\x01", Some(0)),
        ];
        let mut chunk = Vec::new();
        let places = contents
            .each_ref()
            .map(|content| encode(&mut chunk, content));
        assert_eq!(places[1], 8 + 3 + 7);
        assert_eq!(places.map(|at| decode(&chunk, at)), contents.map(Some));
        assert_eq!(decode(&chunk[..chunk.len() - 1], places[3]), None);
    }
}
