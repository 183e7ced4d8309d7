//! What `log.level` may be: levels, and modules with or without one.
//!
//! The log's library takes any other single word for the name of a module, and then logs nothing else.

use tracing_subscriber::filter::{Directive, LevelFilter};

use crate::config::{Error, Log, error::rule};

/// Crates whose modules log, or did so in earlier releases. A single word that is none of them was meant for a level.
const CRATES: [&str; 16] = [
    "axum",
    "h2",
    "hyper",
    "hyper_util",
    "jaq_std",
    "krafka",
    "log",
    "mainstay",
    "mio",
    "openraft",
    "rustls",
    "sled",
    "tokio",
    "tonic",
    "tower",
    "tungstenite",
];

const ALLOWED: &str = "must be error, warn, info, debug, trace or off, optionally followed by levels for modules, such as \
 info,mainstay::raft=debug";

impl Log {
    /// The filter that `level` means, for the log's library: without blanks, with `warn` for `warning`, and with the
    /// default for nothing.
    ///
    /// # Errors
    /// If a part of it is neither a level nor a module. Beside a level for all other modules, any word is a module.
    pub(crate) fn filter(&self) -> Result<String, Error> {
        let has_level = self.parts().filter_map(directive).any(|one| is_level(&one));
        let mut filter = Vec::new();
        for part in self.parts() {
            let read = directive(part).filter(|read| has_level || !is_unknown_word(read));
            let found = if part == self.level {
                format!("{part:?}")
            } else {
                format!("{part:?} in {:?}", self.level)
            };
            rule(read.is_some(), "log.level", ALLOWED, &found)?;
            filter.extend(read);
        }
        if filter.is_empty() {
            return Ok(Self::default().level);
        }
        Ok(filter.join(","))
    }

    /// Words in a valid filter that may have been meant for levels.
    pub(super) fn unknown_words(&self) -> impl Iterator<Item = String> {
        self.parts()
            .filter_map(directive)
            .filter(|one| is_unknown_word(one))
    }

    fn parts(&self) -> impl Iterator<Item = &str> {
        let parts = self.level.split(',').map(str::trim);
        parts.filter(|part| !part.is_empty())
    }
}

/// A part of a filter as the library has to read it; `None` if it is not one.
fn directive(part: &str) -> Option<String> {
    let (of, level) = match part.rsplit_once('=') {
        // The value of a span's field.
        Some((_, rest)) if rest.contains(['}', ']']) => (part, None),
        Some((of, level)) => (of, Some(level.trim())),
        None => ("", Some(part)),
    };
    // Files of variables may keep the quotation marks of their values.
    let level = level.map(|level| level.trim_matches(['"', '\'']));
    let level = level.map(|level| match level.to_ascii_lowercase().as_str() {
        "warning" => "warn".to_owned(),
        _ => level.to_owned(),
    });
    let whole = match level {
        None => part.to_owned(),
        Some(level) if of.is_empty() => level,
        Some(level) => format!("{}={level}", of.trim()),
    };
    whole.parse::<Directive>().ok().map(|_| whole)
}

fn is_level(directive: &str) -> bool {
    directive.parse::<LevelFilter>().is_ok()
}

/// Whether a directive is a single word that is neither a level nor a crate that logs.
fn is_unknown_word(directive: &str) -> bool {
    let is_crate = CRATES.contains(&directive) || directive.starts_with("mainstay_");
    let is_word = !directive.contains(['=', '[']) && !directive.contains("::");
    is_word && !is_crate && !is_level(directive)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(level: &str) -> Result<String, String> {
        let log = Log {
            level: level.to_owned(),
            ..Log::default()
        };
        log.filter().map_err(|error| error.to_string())
    }

    #[test]
    fn a_word_that_is_no_level_is_refused_with_those_that_are() {
        for (level, found) in [
            ("inof", "found \"inof\""),
            ("verbose", "found \"verbose\""),
            ("verbose,rustls", "found \"verbose\" in \"verbose,rustls\""),
            ("inof,mainstay::raft=debug", "found \"inof\" in"),
            (
                "info,mainstay::raft=debgu",
                "found \"mainstay::raft=debgu\" in",
            ),
            ("6", "found \"6\""),
            ("info;debug", "found \"info;debug\""),
        ] {
            let error = filter(level).unwrap_err();
            assert!(
                error.contains("log.level: must be error, warn, info"),
                "{error}"
            );
            assert!(error.contains(found), "{error}");
        }
    }

    #[test]
    fn beside_a_level_any_word_is_a_module() {
        for (level, unknown) in [
            ("info,tokio_util", &["tokio_util"][..]),
            ("tower_http,metrics, info", &["tower_http", "metrics"]),
            ("info,rustls,mainstay_core,some::module,[span],h2=warn", &[]),
        ] {
            assert_eq!(filter(level).unwrap(), level.replace(' ', ""));
            let log = Log {
                level: level.to_owned(),
                ..Log::default()
            };
            assert_eq!(log.unknown_words().collect::<Vec<_>>(), unknown);
        }
    }

    #[test]
    fn levels_and_modules_are_taken_as_people_write_them() {
        for (level, filtered) in [
            ("warning", "warn"),
            ("WARNING,mainstay::raft=Warning", "warn,mainstay::raft=warn"),
            (
                " info , mainstay::raft = debug",
                "info,mainstay::raft=debug",
            ),
            ("", "info"),
            ("mainstay::raft=debug, info,", "mainstay::raft=debug,info"),
            ("\"info,mainstay::raft=debug\"", "info,mainstay::raft=debug"),
            ("info,mainstay::raft=\"debug\"", "info,mainstay::raft=debug"),
        ] {
            assert_eq!(filter(level).unwrap(), filtered);
        }
        for same in [
            "ERROR",
            "off",
            "3",
            "mainstay",
            "info,mainstay_core",
            "info,mainstay::raft",
            "info,rustls,some::module",
            "info,openraft=debug",
            "[span]=debug",
            "info,[span{id=7}]",
            "mainstay[span{id=7}]=trace",
        ] {
            assert_eq!(filter(same).unwrap(), same);
        }
    }
}
