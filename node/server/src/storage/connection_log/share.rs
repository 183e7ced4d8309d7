//! Which lines stay when a file is full: fair shares for its resources.
//!
//! Every resource may keep the same number of bytes, its newest lines; what one does not need is shared among the
//! others. So a resource that wrote less than its share loses nothing, however much another one writes.

/// Shares grow in steps of so many bytes; within a step the newest lines win.
pub(super) const STEP: u64 = 1_024;

/// A line of a full file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub(super) offset: u64,
    pub(super) len: u64,
    /// Its resource, numbered from 0 within the file.
    pub(super) resource: usize,
}

/// The lines that stay, in their order; at most `budget` bytes. `entries` are in the order of the file, oldest
/// first, of resources numbered below `resources`.
pub(super) fn kept(entries: &[Entry], resources: usize, budget: u64) -> Vec<Entry> {
    // Bytes of the resource from its newest line down to this one: the share that this line needs.
    let mut used = vec![0_u64; resources];
    let mut needs: Vec<(u64, usize)> = Vec::with_capacity(entries.len());
    for (newer, entry) in entries.iter().rev().enumerate() {
        used[entry.resource] += entry.len;
        needs.push((used[entry.resource] / STEP, newer));
    }
    needs.sort_unstable();
    let mut bytes = 0;
    let mut stays = vec![false; entries.len()];
    for (_, newer) in needs {
        let at = entries.len() - 1 - newer;
        bytes += entries[at].len;
        if bytes > budget {
            break;
        }
        stays[at] = true;
    }
    let both = entries.iter().zip(stays);
    both.filter_map(|(entry, stays)| stays.then_some(*entry))
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn nobody_loses_a_line_while_another_keeps_a_larger_share(
            lines in proptest::collection::vec((0_usize..8, 60_u64..3_000), 0..400),
            heavy in 0_usize..8,
            budget in 0_u64..200_000,
        ) {
            // Half of all lines are of one resource.
            let entries: Vec<Entry> = lines
                .iter()
                .enumerate()
                .map(|(nth, (resource, len))| Entry {
                    offset: nth as u64,
                    len: *len,
                    resource: if nth % 2 == 0 { heavy } else { *resource },
                })
                .collect();
            let kept = kept(&entries, 8, budget);
            let total: u64 = kept.iter().map(|entry| entry.len).sum();
            prop_assert!(total <= budget);
            prop_assert!(kept.is_sorted_by_key(|entry| entry.offset));
            let of = |entries: &[Entry], resource| -> Vec<Entry> {
                let own = entries.iter().filter(|entry| entry.resource == resource);
                own.copied().collect()
            };
            let bytes = |entries: &[Entry]| entries.iter().map(|entry| entry.len).sum::<u64>();
            for resource in 0..8 {
                let (had, has) = (of(&entries, resource), of(&kept, resource));
                let newest = &had[had.len() - has.len()..];
                prop_assert!(newest.iter().map(|e| e.offset).eq(has.iter().map(|e| e.offset)));
                if has.len() == had.len() {
                    continue;
                }
                let lost = had[had.len() - has.len() - 1];
                let share = (bytes(&has) + lost.len) / STEP;
                for other in 0..8 {
                    prop_assert!(bytes(&of(&kept, other)) / STEP <= share);
                }
            }
        }
    }
}
