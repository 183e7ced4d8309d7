//! Which nodes lag behind the log for so long that people should hear of it.

use std::{collections::BTreeMap, time::Duration};

use mainstay_core::time::Moment;

/// For how long a node has to lag. A restart catches up in less.
pub(super) const LAGS_AFTER: Duration = Duration::from_secs(10);
/// Between two lines about a lag that lasts.
const REPEAT: Duration = Duration::from_secs(60);
/// A node lags if it has not reached the end that the log had so many looks ago. A number of entries would not do: under
/// load thousands are on their way to a healthy node.
const LOOKS: usize = 2;

/// The nodes that lag behind one log. Its owner looks once a second.
#[derive(Debug, Default)]
pub(super) struct LagWatch {
    /// Where the log ended, the oldest look first.
    ends: [u64; LOOKS],
    /// By ID, when the next line about each is due.
    due: BTreeMap<u64, Moment>,
}

impl LagWatch {
    /// Takes the end of the log and how far each node is, by ID, and gives the nodes of which a line is due now.
    pub(super) fn look(&mut self, now: Moment, end: u64, reached: &[(u64, u64)]) -> Vec<u64> {
        let wanted = self.ends[0];
        self.ends.rotate_left(1);
        self.ends[LOOKS - 1] = end;
        let lagging = reached.iter().filter(|(_, index)| *index < wanted);
        let lagging: Vec<u64> = lagging.map(|(id, _)| *id).collect();
        self.due.retain(|id, _| lagging.contains(id));
        let mut due = Vec::new();
        for id in lagging {
            let next = self.due.entry(id).or_insert(now + LAGS_AFTER);
            if now >= *next {
                *next = now + REPEAT;
                due.push(id);
            }
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lag_that_lasts_is_told_and_then_once_a_minute() {
        let mut lagging = LagWatch::default();
        let mut told = Vec::new();
        for second in 0..100_u64 {
            let end = second * 5_000;
            // The first is a second behind, the second catches up now and again, the third stands still.
            let second_one = if second % 9 == 0 { end } else { 0 };
            let reached = [(1, end.saturating_sub(5_000)), (2, second_one), (3, 1)];
            let due = lagging.look(Moment(second * 1_000), end, &reached);
            told.extend(due.into_iter().map(|id| (second, id)));
        }
        assert_eq!(told, [(13, 3), (73, 3)]);
    }
}
