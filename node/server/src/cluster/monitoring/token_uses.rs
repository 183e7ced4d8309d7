//! When API tokens and service accounts were last used on this node, within a minute.
//!
//! Not in the replicated state: no call of the API writes to the log for it. A file keeps the times for the next start.

use std::{
    collections::HashMap,
    fmt::Write as _,
    fs, io,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mainstay_core::{
    ids::ResourceId,
    state::catalog::{Token, TokenParent, Tokens},
    time::WallTime,
};
use mainstay_files::atomic::{self, Durability};
use tokio_util::sync::CancellationToken;

/// How exact the times are, and how often they are written.
const INTERVAL: Duration = Duration::from_secs(60);

/// The times of one node. A clone shares them.
#[derive(Clone, Debug, Default)]
pub struct TokenUses {
    inner: Arc<Mutex<Times>>,
}

#[derive(Debug, Default)]
struct Times {
    last: HashMap<ResourceId, WallTime>,
    /// Whether the file lacks something.
    is_changed: bool,
}

impl TokenUses {
    /// With what the file has; lines that are damaged are left out.
    pub fn open(file: &PathBuf) -> Self {
        let text = fs::read_to_string(file).unwrap_or_default();
        let times = text.lines().filter_map(|line| {
            let (id, nanos) = line.split_once(' ')?;
            Some((id.parse().ok()?, WallTime(nanos.parse().ok()?)))
        });
        let times = Times {
            last: times.collect(),
            is_changed: false,
        };
        Self {
            inner: Arc::new(Mutex::new(times)),
        }
    }

    /// Notes that a token was used, and with it those that it comes from.
    pub fn note(&self, tokens: &Tokens, token: &Token, now: WallTime) {
        let mut times = self.lock();
        times.note(token.id, now);
        let mut parent = token.parent;
        while let Some(of) = parent {
            let (TokenParent::Token(id) | TokenParent::Account(id)) = of;
            times.note(id, now);
            parent = match of {
                TokenParent::Token(id) => tokens.get(&id).and_then(|token| token.parent),
                TokenParent::Account(_) => None,
            };
        }
    }

    /// All that is known.
    pub fn all(&self) -> Vec<(ResourceId, WallTime)> {
        let times = self.lock();
        times.last.iter().map(|(id, time)| (*id, *time)).collect()
    }

    /// Writes the file once a minute and at the end. `is_known` tells whether a token or account still exists; those that
    /// do not are forgotten.
    pub async fn keep(
        self,
        file: PathBuf,
        is_known: impl Fn(&ResourceId) -> bool,
        stop: CancellationToken,
    ) -> io::Result<()> {
        let mut is_told = false;
        loop {
            let ends = tokio::time::timeout(INTERVAL, stop.cancelled())
                .await
                .is_ok();
            let text = self.lock().changed_text(&is_known);
            if let Some(text) = text {
                let file = file.clone();
                let write =
                    move || atomic::write(&file, text, atomic::PUBLIC, Durability::Unsynced);
                let written = tokio::task::spawn_blocking(write).await?;
                if let Err(error) = &written
                    && !is_told
                {
                    tracing::warn!(%error, "cannot save the last-used times of tokens");
                }
                is_told = written.is_err();
                if is_told {
                    self.lock().is_changed = true;
                }
            }
            if ends {
                return Ok(());
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Times> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Times {
    fn note(&mut self, id: ResourceId, now: WallTime) {
        let last = self.last.entry(id).or_insert(WallTime(i64::MIN));
        let step = i64::try_from(INTERVAL.as_nanos()).unwrap_or(i64::MAX);
        if now.0 >= last.0.saturating_add(step) {
            *last = now;
            self.is_changed = true;
        }
    }

    fn changed_text(&mut self, is_known: impl Fn(&ResourceId) -> bool) -> Option<String> {
        if !std::mem::take(&mut self.is_changed) {
            return None;
        }
        self.last.retain(|id, _| is_known(id));
        let mut text = String::new();
        for (id, time) in &self.last {
            // Writing to a string does not fail.
            let _ = writeln!(text, "{id} {}", time.0);
        }
        Some(text)
    }
}

#[cfg(test)]
mod tests {
    use mainstay_core::state::catalog::{Grant, Role, TokenHash};

    use super::*;

    fn token(number: u8, parent: Option<TokenParent>) -> Token {
        Token {
            id: ResourceId::from_random([number; 17]),
            hash: TokenHash([number; 32]),
            name: "".into(),
            grant: Grant {
                role: Role::Viewer,
                folder: None,
            },
            created_at: WallTime(0),
            expires_at: None,
            parent,
        }
    }

    #[tokio::test]
    async fn the_use_of_a_token_is_that_of_those_it_comes_from_and_outlives_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("token-uses");
        let uses = TokenUses::open(&file);
        let parent = token(1, None);
        let child = token(2, Some(TokenParent::Token(parent.id)));
        let gone = token(3, None);
        let minute = 60_000_000_000;
        uses.note(&Tokens::default(), &gone, WallTime(minute));
        uses.note(&Tokens::default(), &child, WallTime(minute));
        uses.note(&Tokens::default(), &child, WallTime(minute + 5));
        uses.note(&Tokens::default(), &parent, WallTime(3 * minute));

        let stop = CancellationToken::new();
        stop.cancel();
        let is_known = |id: &ResourceId| *id != gone.id;
        uses.keep(file.clone(), is_known, stop).await.unwrap();
        let mut times = TokenUses::open(&file).all();
        times.sort();
        let mut expected = [
            (parent.id, WallTime(3 * minute)),
            (child.id, WallTime(minute)),
        ];
        expected.sort();
        assert_eq!(times, expected);
    }
}
