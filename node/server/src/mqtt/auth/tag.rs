//! Names for secrets: a tag says nothing without the key, which for all but `remembered` lives and dies with the process.
//!
//! What `auth` remembers of passwords it remembers by tag, so that no password lies in its memory.

use ring::{hmac, rand::SystemRandom};

/// The name of some texts. 16 bytes: nobody finds a second text for one, or the text of one.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Tag(pub(super) [u8; 16]);

pub(super) struct Key(hmac::Key);

impl Key {
    /// A random key; `None` without randomness.
    pub(super) fn new() -> Option<Self> {
        hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new())
            .ok()
            .map(Self)
    }

    /// The key that was given.
    pub(super) fn of(key: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, key))
    }

    /// The tag of these texts in this order.
    pub(super) fn tag<'a>(&self, texts: impl IntoIterator<Item = &'a [u8]>) -> Tag {
        let mut context = hmac::Context::with_key(&self.0);
        for text in texts {
            // The length parts them, or different texts could read as one.
            context.update(&(text.len() as u64).to_le_bytes());
            context.update(text);
        }
        let mut tag = [0; 16];
        tag.copy_from_slice(&context.sign().as_ref()[..16]);
        Tag(tag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_that_read_alike_have_different_tags() {
        let key = Key::new().unwrap();
        let tag = |texts: [&'static [u8]; 2]| key.tag(texts);
        assert!(tag([b"ab", b"c"]) == tag([b"ab", b"c"]));
        assert!(tag([b"ab", b"c"]) != tag([b"a", b"bc"]));
        assert!(tag([b"ab", b"c"]) != tag([b"abc", b""]));
        let other = Key::new().unwrap();
        assert!(
            tag([b"ab", b"c"]) != other.tag([&b"ab"[..], b"c"]),
            "the key is random"
        );
    }
}
