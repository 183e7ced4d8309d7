//! Computes how far a search of topics in byte order can skip ahead, given a filter and the current topic.
//!
//! A skip never decides whether a topic matches. It may be too short, but never too long.

/// Where a search continues after a topic. A greater value skips more.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Skip {
    /// At the next topic.
    None,
    /// At the first topic that is not less than this text, which is greater than the current topic.
    To(String),
    End,
}

impl Skip {
    /// Skips the topics after `topic` that `filter` cannot match.
    pub(crate) fn to_next_match(filter: &str, topic: &str) -> Self {
        // [MQTT-4.7.2-1]; `%` is the byte after `$`.
        if topic.starts_with('$') && filter.starts_with(['+', '#']) {
            return Self::To("%".to_owned());
        }
        // `topic[..matched]` matches the filter before `pattern`. The last `+` so far ends at `wildcard_end`.
        let (mut pattern, mut matched, mut wildcard_end) = (filter, 0, None);
        loop {
            let is_wildcard = |byte| matches!(byte, b'+' | b'#');
            let literal_len = pattern.bytes().position(is_wildcard);
            let (literal, wildcard) = pattern.split_at(literal_len.unwrap_or(pattern.len()));
            let (head, rest) = topic.split_at(matched);
            // `a/#` also matches `a` [MQTT-4.7.1-2], and `a!` sorts between that and `a/`.
            let parent = literal.strip_suffix('/').filter(|_| wildcard == "#");
            let mut candidates = parent.into_iter().chain([literal]);
            if let Some(candidate) = candidates.find(|candidate| rest < *candidate) {
                return Self::To([head, candidate].concat());
            }
            let rest = rest.strip_prefix(literal).filter(|_| !wildcard.is_empty());
            let Some(rest) = rest else {
                return wildcard_end.map_or(Self::End, |end| Self::past_children(&topic[..end]));
            };
            // If the topic ends in this level, the next one may only have a longer name there.
            let Some(level_len) = rest.find('/').filter(|_| wildcard != "#") else {
                return Self::None;
            };
            matched += literal.len() + level_len;
            (pattern, wildcard_end) = (&wildcard[1..], Some(matched));
        }
    }

    /// Skips the topics after `topic` that `filter` must match too. The filter matches `topic`.
    pub(crate) fn past_matches(filter: &str, topic: &str) -> Self {
        match filter.strip_suffix("/#") {
            Some(parent) => {
                let end = topic.match_indices('/').nth(parent.matches('/').count());
                end.map_or(Self::None, |(end, _)| Self::past_children(&topic[..end]))
            }
            None if filter != "#" => Self::None,
            None if topic < "$" => Self::To("$".to_owned()),
            None => Self::End,
        }
    }

    /// `0` is the byte after `/`.
    fn past_children(parent: &str) -> Self {
        Self::To([parent, "0"].concat())
    }
}
