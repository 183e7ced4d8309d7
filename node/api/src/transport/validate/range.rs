//! The ranges of the options `length`, `value`, `size`: `<=50`, `>=14`, `1-63`, `<5`, `>5`, `7`.

use std::fmt;

/// An inclusive range of numbers, and how its option spells it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Range {
    pub(super) low: i64,
    pub(super) high: i64,
    text: String,
}

impl Range {
    /// None if it is no range.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let number = |digits: &str| digits.parse::<i64>().ok();
        let (low, high) = if let Some(rest) = text.strip_prefix("<=") {
            (i64::MIN, number(rest)?)
        } else if let Some(rest) = text.strip_prefix(">=") {
            (number(rest)?, i64::MAX)
        } else if let Some(rest) = text.strip_prefix('<') {
            (i64::MIN, number(rest)?.checked_sub(1)?)
        } else if let Some(rest) = text.strip_prefix('>') {
            (number(rest)?.checked_add(1)?, i64::MAX)
        } else if let Some((low, high)) = text.split_once('-') {
            (number(low)?, number(high)?)
        } else {
            (number(text)?, number(text)?)
        };
        (low <= high).then(|| Self {
            low,
            high,
            text: text.to_owned(),
        })
    }

    pub(super) fn contains(&self, number: i64) -> bool {
        (self.low..=self.high).contains(&number)
    }
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_is_read() {
        let edges = |text| Range::parse(text).map(|range| (range.low, range.high));
        assert_eq!(edges("<=50"), Some((i64::MIN, 50)));
        assert_eq!(edges(">=14"), Some((14, i64::MAX)));
        assert_eq!(edges("<50"), Some((i64::MIN, 49)));
        assert_eq!(edges(">5"), Some((6, i64::MAX)));
        assert_eq!(edges("1-63"), Some((1, 63)));
        assert_eq!(edges("7"), Some((7, 7)));
        for wrong in ["", "a", "<=", "3-1", "1-", "<x"] {
            assert_eq!(edges(wrong), None, "{wrong}");
        }
    }
}
