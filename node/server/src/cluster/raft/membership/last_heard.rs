//! When this node last heard each of the others, for whoever has to recover a cluster: the file `last-heard`.
//!
//! A line has seconds since 1970 and the name of a node. Nothing depends on it, so it is not synced.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    fmt::Write as _,
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use mainstay_core::{cluster::membership::ANSWERS_WITHIN, ids::NodeId, time::WallTime};
use mainstay_files::atomic::{self, Durability};

use super::state::MembershipState;
use crate::runtime::tasks::{blocking, clock};

const FILE: &str = "last-heard";
/// How exact the times are.
const INTERVAL: Duration = Duration::from_secs(10);
/// The same while a member has never been heard, as at the start.
const FIRST_INTERVAL: Duration = Duration::from_secs(1);
const SECOND: i64 = 1_000_000_000;

/// By the name of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LastHeard(BTreeMap<String, WallTime>);

impl LastHeard {
    /// What the file of a data folder has; lines that are damaged are left out.
    pub fn read(data: &Path) -> Self {
        let text = fs::read_to_string(data.join(FILE)).unwrap_or_default();
        let times = text.lines().filter_map(|line| {
            let (seconds, name) = line.split_once(' ')?;
            let nanos = seconds.parse::<i64>().ok()?.checked_mul(SECOND)?;
            Some((name.to_owned(), WallTime(nanos)))
        });
        Self(times.collect())
    }

    pub fn of(&self, name: &str) -> Option<WallTime> {
        self.0.get(name).copied()
    }

    fn write(&self, data: &Path) -> io::Result<()> {
        let mut text = String::new();
        for (name, time) in &self.0 {
            // Writing to a string does not fail.
            let _ = writeln!(text, "{} {name}", time.0.div_euclid(SECOND));
        }
        atomic::write(&data.join(FILE), text, atomic::PUBLIC, Durability::Unsynced)
    }
}

impl MembershipState {
    /// Whether a node has given a sign of life that is too new to take it for dead. A busy one may still miss a question.
    pub(crate) fn was_heard_lately(&self, node: NodeId) -> bool {
        let heard = self.last_heard(node.0);
        heard.is_some_and(|at| clock::now().since(at) < ANSWERS_WITHIN)
    }

    /// Writes the file about every ten seconds while others are heard; for a task of its own.
    ///
    /// # Errors
    /// None; it never ends.
    pub(crate) async fn keep_last_heard(&self, data: PathBuf) -> Result<(), Infallible> {
        let mut known = LastHeard::read(&data);
        loop {
            let heard = known.0.len();
            let is_complete = heard > 0 && heard + 1 >= self.shared.status().members.len();
            let pause = if is_complete {
                INTERVAL
            } else {
                FIRST_INTERVAL
            };
            tokio::time::sleep(pause).await;
            let newest = self.last_heard_of_all(&known);
            if newest != known {
                known = newest;
                let (known, data) = (known.clone(), data.clone());
                // One that fails is followed by the next.
                let write = move || drop(known.write(&data));
                let _ = blocking(write).await;
            }
        }
    }

    /// The members without this node; what was known of one counts until it is heard again.
    fn last_heard_of_all(&self, known: &LastHeard) -> LastHeard {
        let (now, time) = (clock::now(), clock::wall());
        let members = self.shared.status().members.into_iter();
        let others = members.filter(|member| member.node != self.shared.me);
        let times = others.filter_map(|member| {
            let heard = self.last_heard(member.node.0).map(|at| {
                let ago = i64::try_from(now.since(at).as_nanos()).unwrap_or(i64::MAX);
                // Without what only the moment of this look adds.
                WallTime(time.0.saturating_sub(ago).div_euclid(SECOND) * SECOND)
            });
            Some((member.name.clone(), heard.or(known.of(&member.name))?))
        });
        LastHeard(times.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_read_as_it_was_written_and_damage_is_left_out() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(LastHeard::read(folder.path()), LastHeard::default());
        let heard = [("n1", 7), ("a name", 9)];
        let heard = heard.map(|(name, seconds)| (name.to_owned(), WallTime(seconds * SECOND)));
        let heard = LastHeard(heard.into());
        heard.write(folder.path()).unwrap();
        assert_eq!(LastHeard::read(folder.path()), heard);
        let file = folder.path().join(FILE);
        let text = fs::read_to_string(&file).unwrap();
        fs::write(file, format!("x n2\n\n9223372036854775807 n3\n{text}")).unwrap();
        assert_eq!(LastHeard::read(folder.path()), heard);
    }
}
