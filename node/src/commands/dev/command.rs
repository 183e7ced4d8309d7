//! The `dev` command: its options, its errors, and which of its two forms runs.

use super::{Error, Options};
use crate::commands::{
    dev::{folder::Folder, parent},
    serve::Signals,
};

/// Runs `mainstay dev` until it is told to end.
///
/// # Errors
/// Names the option, file, port or node that is in the way.
pub(crate) fn run(options: &Options, signals: Signals) -> Result<(), Error> {
    if let Some(nodes) = options.nodes
        && !(1..=9).contains(&nodes)
    {
        return Err(Error::Nodes { given: nodes });
    }
    let is_made = options
        .data
        .as_ref()
        .is_some_and(|data| data.join("secrets.json").exists());
    if !is_made {
        options.check_data_groups()?;
    }
    let temporary = std::env::temp_dir().join(format!("mainstay-dev-{}", std::process::id()));
    match (&options.data, options.node) {
        (None, Some(_)) => Err(Error::NodeNeedsData),
        (Some(data), Some(node)) => {
            let folder = Folder::prepare(data, options)?;
            if node >= folder.secrets.nodes {
                return Err(Error::NoSuchNode {
                    given: node,
                    last: folder.secrets.nodes - 1,
                });
            }
            parent::run_one(folder, node, signals)
        }
        (Some(data), None) => {
            signals.hold_end();
            parent::run_all(&Folder::prepare(data, options)?, &signals)
        }
        (None, None) => {
            signals.hold_end();
            let mut folder = Folder::prepare(&temporary, options)?;
            folder.secrets.add_user().map_err(Error::Runtime)?;
            let ended = parent::run_all(&folder, &signals);
            let removed = std::fs::remove_dir_all(&folder.path);
            ended.and(removed.map_err(|source| Error::File {
                path: temporary,
                source,
            }))
        }
    }
}
