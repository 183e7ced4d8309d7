//! Identifies the content of an unanswered QoS 1 message, so that a resend can be told from another message with its packet ID.
//!
//! A false match would lose a message. A fingerprint is therefore a copy, which is also the cheapest to take. Beyond a memory
//! limit it is a 128-bit SipHash with a secret key.

use std::hash::Hasher;

use siphasher::sip128::Hasher128;

use crate::protocol::{body::BodyRef, topic::HashKey};

/// The limit for the copies on one shard.
const COPIED_BYTES: usize = 8 * 1024 * 1024;

/// What a resend has in common with its original. The expiry interval is ignored, since a client may count it down.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MessageContent<'a> {
    pub(crate) topic: &'a str,
    pub(crate) retain: bool,
    pub(crate) body: BodyRef<'a>,
}

#[derive(Debug)]
pub(crate) enum Fingerprint {
    Copy(Box<[u8]>),
    Digest([u8; 16]),
}

/// Takes the fingerprints of one shard. Each one must be given back to [`Self::release`].
#[derive(Debug)]
pub(crate) struct Fingerprints {
    key: HashKey,
    copied_bytes: usize,
}

impl Fingerprints {
    pub(crate) fn new(key: HashKey) -> Self {
        Self {
            key,
            copied_bytes: 0,
        }
    }

    #[inline]
    pub(crate) fn take(&mut self, content: MessageContent<'_>) -> Fingerprint {
        let header = content.header();
        let bytes = header.len() + content.topic.len() + content.body.bytes();
        if self.copied_bytes + bytes > COPIED_BYTES {
            return Fingerprint::Digest(self.digest(content));
        }
        self.copied_bytes += bytes;
        let mut copy = Vec::with_capacity(bytes);
        for part in content.parts(&header) {
            copy.extend_from_slice(part);
        }
        Fingerprint::Copy(copy.into_boxed_slice())
    }

    pub(crate) fn matches(&self, fingerprint: &Fingerprint, content: MessageContent<'_>) -> bool {
        match fingerprint {
            Fingerprint::Copy(copy) => {
                let header = content.header();
                let mut parts = content.parts(&header).into_iter();
                let rest = parts.try_fold(&**copy, |rest, part| rest.strip_prefix(part));
                rest.is_some_and(<[u8]>::is_empty)
            }
            Fingerprint::Digest(digest) => *digest == self.digest(content),
        }
    }

    #[inline]
    pub(crate) fn release(&mut self, fingerprint: Option<Fingerprint>) {
        if let Some(Fingerprint::Copy(copy)) = fingerprint {
            self.copied_bytes -= copy.len();
        }
    }

    #[cold]
    fn digest(&self, content: MessageContent<'_>) -> [u8; 16] {
        let (mut hasher, header) = (self.key.wide_hasher(), content.header());
        for part in content.parts(&header) {
            hasher.write(part);
        }
        hasher.finish128().as_bytes()
    }
}

impl MessageContent<'_> {
    /// The lengths make the concatenation of the parts unambiguous.
    #[inline]
    fn header(self) -> [u8; 8] {
        let lengths = (self.body.properties.len() as u64) << 32 | (self.topic.len() as u64) << 1;
        (lengths | u64::from(self.retain)).to_le_bytes()
    }

    #[inline]
    fn parts<'s>(&'s self, header: &'s [u8]) -> [&'s [u8]; 4] {
        let Self { topic, body, .. } = self;
        [header, topic.as_bytes(), body.properties, body.payload]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_and_digests_match_only_their_own_content() {
        let contents = [
            ("ab", false, "", "c"),
            ("a", false, "", "bc"),
            ("a", false, "b", "c"),
            ("ab", true, "", "c"),
            ("ab", false, "", "cd"),
            ("ab", false, "", ""),
        ];
        let contents = contents.map(|(topic, retain, properties, payload)| MessageContent {
            topic,
            retain,
            body: BodyRef {
                payload: payload.as_bytes(),
                properties: properties.as_bytes(),
                expiry: None,
            },
        });
        for copied_bytes in [0, COPIED_BYTES] {
            let mut fingerprints = Fingerprints {
                key: HashKey::new(1, 2),
                copied_bytes,
            };
            for (number, content) in contents.into_iter().enumerate() {
                let taken = fingerprints.take(content);
                assert_eq!(matches!(taken, Fingerprint::Copy(_)), copied_bytes == 0);
                for (other, candidate) in contents.into_iter().enumerate() {
                    assert_eq!(fingerprints.matches(&taken, candidate), other == number);
                }
                fingerprints.release(Some(taken));
                assert_eq!(fingerprints.copied_bytes, copied_bytes);
            }
        }
    }
}
