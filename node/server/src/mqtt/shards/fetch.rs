//! The thread that reads contents of queued messages and spool chunks from disk for the shards, which never wait for one.
//!
//! A content that cannot be read ends it, and the node with it: the client would wait for its message for ever. An unreadable
//! chunk does not: the chunk store fetches it from a peer, and the shard asks again.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        mpsc::{Receiver, SyncSender},
    },
};

use mainstay_core::{
    limits::COPY_BYTES,
    shard::{Contents, Fetch},
    state::{
        persistent_sessions::{Content, ContentReadError, Message},
        spools::Chunk,
    },
};

use super::mailbox::{Item, Mailbox};

/// Requests that wait for the disk. A connection or a group has one in flight; a shard buffers those that do not fit.
pub(super) const FETCHES: usize = 1024;

pub(super) type Fetcher = SyncSender<(Arc<Mailbox>, DiskRead)>;

#[derive(Debug)]
pub(super) enum DiskRead {
    Contents(Fetch),
    Chunk(Arc<Chunk>),
}

/// Bytes of large payloads that are kept for the next who asks: a fleet that comes back to one broadcast shares it.
const RECENT_BYTES: usize = 8 * 1024 * 1024;

/// Answers requests until the last shard has ended.
pub(super) fn run(requests: &Receiver<(Arc<Mailbox>, DiskRead)>) -> Result<(), ContentReadError> {
    let mut recent = RecentContents::default();
    while let Ok((mailbox, request)) = requests.recv() {
        mailbox.push(match request {
            DiskRead::Contents(Fetch { conn, messages }) => {
                let contents = messages
                    .into_iter()
                    .map(|(position, message)| Ok((position, recent.read(&message)?)))
                    .collect::<Result<Contents, ContentReadError>>()?;
                Item::Fetched(conn, contents)
            }
            DiskRead::Chunk(chunk) => Item::ChunkRead(Box::new((*chunk.info(), chunk.read().ok()))),
        });
    }
    Ok(())
}

/// Large contents that were read last, the oldest first, with their messages' numbers.
#[derive(Debug, Default)]
struct RecentContents {
    contents: VecDeque<(u64, Content)>,
    bytes: usize,
}

impl RecentContents {
    fn read(&mut self, message: &Message) -> Result<Content, ContentReadError> {
        if message.bytes() <= COPY_BYTES {
            return message.read();
        }
        let known = self
            .contents
            .iter()
            .find(|(number, _)| *number == message.number());
        if let Some((_, content)) = known {
            return Ok(content.clone());
        }
        let content = message.read()?;
        self.bytes += content.bytes();
        self.contents.push_back((message.number(), content.clone()));
        while self.bytes > RECENT_BYTES
            && let Some((_, oldest)) = self.contents.pop_front()
        {
            self.bytes -= oldest.bytes();
        }
        Ok(content)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;

    use bytes::Bytes;
    use mainstay_core::{
        ids::LogPosition,
        protocol::topic::TopicName,
        state::{
            persistent_sessions::ContentStore,
            spools::{ChunkInfo, SpoolId},
        },
        time::ClusterTime,
    };

    use super::*;

    /// Every reading makes a copy of its own, as a disk does.
    #[derive(Debug)]
    struct Far(usize);

    impl ContentStore for Far {
        fn read(&self, _: u32) -> Option<Content> {
            Some(Content {
                topic: TopicName::new("a").ok()?,
                body: Bytes::from(vec![0; self.0]).into(),
            })
        }

        fn count(&self) -> usize {
            1
        }
    }

    fn message(number: u64, bytes: usize) -> Message {
        let far = Far(bytes);
        let message = Message::new(number, far.read(0).unwrap());
        message.put_away(Arc::new(far), 0);
        message
    }

    #[test]
    fn an_unreadable_chunk_is_reported_and_later_requests_are_served() {
        let poll = mio::Poll::new().unwrap();
        let waker = mio::Waker::new(poll.registry(), mio::Token(0)).unwrap();
        let mailbox = Arc::new(Mailbox::new(waker));
        let info = |first| ChunkInfo {
            partition: SpoolId(LogPosition(1)).partition(),
            first,
            records: 1,
            bytes: 4,
            time: ClusterTime::default(),
            checksum: crc32c::crc32c(b"data"),
        };
        let chunks = [(info(0), None), (info(1), Some(Bytes::from("data")))];
        let (fetcher, requests) = sync_channel(FETCHES);
        for (info, data) in chunks.clone() {
            let read = DiskRead::Chunk(Arc::new(Chunk::new(info, data)));
            fetcher.send((Arc::clone(&mailbox), read)).unwrap();
        }
        drop(fetcher);
        run(&requests).unwrap();
        let mut items = Vec::new();
        mailbox.swap(&mut items);
        let results = items.into_iter().map(|item| match item {
            Item::ChunkRead(result) => *result,
            other => panic!("{other:?}"),
        });
        assert_eq!(results.collect::<Vec<_>>(), chunks);
    }

    #[test]
    fn a_large_payload_is_shared_by_those_who_ask_soon_and_memory_is_bounded() {
        let mut recent = RecentContents::default();
        let first = message(0, 200_000);
        let [one, two] = [(); 2].map(|()| recent.read(&first).unwrap().body.payload);
        assert_eq!(one.as_ptr(), two.as_ptr());
        for number in 1..100 {
            recent.read(&message(number, 200_000)).unwrap();
            assert!(recent.bytes <= RECENT_BYTES);
        }
        assert!(recent.contents.len() > 30);
        let late = recent.read(&first).unwrap().body.payload;
        assert_ne!(late.as_ptr(), one.as_ptr());
    }
}
