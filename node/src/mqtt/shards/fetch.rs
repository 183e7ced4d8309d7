//! The thread that reads contents of queued messages back from disk for the shards, which never wait for one.
//!
//! A content that cannot be read ends it, and the node with it: the client would wait for its message for ever.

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
    state::persistent_sessions::{Content, ContentReadError, Message},
};

use super::mailbox::{Item, Mailbox};

/// Requests that wait for the disk. A connection has one under way; a shard holds what finds no room.
pub(super) const FETCHES: usize = 1024;

pub(super) type Fetcher = SyncSender<(Arc<Mailbox>, Fetch)>;

/// Bytes of large payloads that are kept for the next who asks: a fleet that comes back to one broadcast shares it.
const RECENT_BYTES: usize = 8 * 1024 * 1024;

/// Answers requests until the last shard has ended.
pub(super) fn run(requests: &Receiver<(Arc<Mailbox>, Fetch)>) -> Result<(), ContentReadError> {
    let mut recent = RecentContents::default();
    while let Ok((mailbox, Fetch { conn, messages })) = requests.recv() {
        let contents = messages
            .into_iter()
            .map(|(position, message)| Ok((position, recent.read(&message)?)))
            .collect::<Result<Contents, ContentReadError>>()?;
        mailbox.push(Item::Fetched(conn, contents));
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
    use bytes::Bytes;
    use mainstay_core::{protocol::topic::TopicName, state::persistent_sessions::ContentStore};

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
