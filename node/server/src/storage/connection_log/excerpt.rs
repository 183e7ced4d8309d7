//! Bounded copies of what clients sent: client IDs, topics, filters.
//!
//! A client ID may have 64 KiB (MQTT 3.1.1 section 1.5.3) and a SUBSCRIBE hundreds of filters; what waits for the
//! writer, and what a line shows, must not.

/// Bytes of a client ID that a line shows, escapes counted: names that people give are shorter.
pub(super) const SHOWN_CLIENT_ID_BYTES: usize = 256;
/// Bytes of a topic that a line shows, escapes counted: as many as a topic may have.
pub(super) const SHOWN_TOPIC_BYTES: usize = 1_024;
/// Bytes of all filters together that a line shows: two of the longest, or many of the usual ones.
pub(super) const FILTERS_BYTES: usize = 2_048;
/// Bytes of a [`ShortText`] that a line shows, escapes counted: as many as a login name may have.
pub(super) const SHOWN_TEXT_BYTES: usize = 256;
/// Filters that a line shows.
const FILTERS: usize = 32;

/// The beginning of a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Excerpt {
    pub(super) text: Box<str>,
    /// Bytes of the whole.
    pub(super) whole: usize,
}

impl Excerpt {
    fn new(text: &str, max: usize) -> Self {
        Self {
            text: text[..text.floor_char_boundary(max)].into(),
            whole: text.len(),
        }
    }
}

/// A client ID, or its beginning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientIdText(pub(super) Excerpt);

impl ClientIdText {
    /// Copies at most 256 bytes.
    pub fn new(text: &str) -> Self {
        Self(Excerpt::new(text, SHOWN_CLIENT_ID_BYTES))
    }
}

/// The name of a user or an issuer, or the details of a refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShortText(pub(super) Excerpt);

impl ShortText {
    /// Copies at most 256 bytes.
    pub fn new(text: &str) -> Self {
        Self(Excerpt::new(text, SHOWN_TEXT_BYTES))
    }

    pub fn as_str(&self) -> &str {
        &self.0.text
    }
}

/// A topic, or its beginning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicText(pub(super) Excerpt);

impl TopicText {
    /// Copies at most 1,024 bytes.
    pub fn new(text: &str) -> Self {
        Self(Excerpt::new(text, SHOWN_TOPIC_BYTES))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0.text
    }
}

/// Filters that were refused, or the first of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RefusedFilters {
    pub(super) shown: Vec<Excerpt>,
    /// How many more there were.
    pub(super) more: usize,
}

impl RefusedFilters {
    /// Copies at most 32 filters and 2,048 bytes, and counts the rest.
    pub fn new<'a>(filters: impl IntoIterator<Item = &'a str>) -> Self {
        let mut refused = Self::default();
        let mut bytes = 0;
        for filter in filters {
            if refused.shown.len() == FILTERS || bytes >= FILTERS_BYTES {
                refused.more += 1;
                continue;
            }
            let excerpt = Excerpt::new(filter, SHOWN_TOPIC_BYTES.min(FILTERS_BYTES - bytes));
            bytes += excerpt.text.len().max(1);
            refused.shown.push(excerpt);
        }
        refused
    }
}
