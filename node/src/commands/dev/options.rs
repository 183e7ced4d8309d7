//! What `mainstay dev` was asked for.

use super::Error;
use crate::commands::dev::secrets::Secrets;
use std::path::PathBuf;

/// The options of `mainstay dev`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Options {
    /// How many nodes; 1 unless given, or as the folder was made.
    pub nodes: Option<u16>,
    /// `cluster.data_groups`; 0 unless given, or as the folder was made.
    pub data_groups: Option<u16>,
    /// The folder; a temporary one unless given.
    pub data: Option<PathBuf>,
    /// The first port.
    pub port_base: Option<u16>,
    /// Run this one node in the foreground.
    pub node: Option<u16>,
}

impl Options {
    /// Refuses data groups that a new folder has too few nodes for.
    pub(super) fn check_data_groups(&self) -> Result<(), Error> {
        let (given, nodes) = (self.data_groups.unwrap_or(0), self.nodes.unwrap_or(1));
        if given == 1 || given > nodes / 3 {
            return Err(Error::DataGroups { given, nodes });
        }
        Ok(())
    }

    /// Refuses options that the folder was not made with.
    pub(super) fn check_against(&self, kept: &Secrets) -> Result<(), Error> {
        if let Some(nodes) = self.nodes
            && nodes != kept.nodes
        {
            let kept = format!("{} nodes", kept.nodes);
            return Err(Error::Contradiction {
                option: "nodes",
                given: nodes,
                kept,
            });
        }
        if let Some(given) = self.data_groups
            && given != kept.data_groups
        {
            return Err(Error::Contradiction {
                option: "data-groups",
                given,
                kept: format!("{} data groups", kept.data_groups),
            });
        }
        if let Some(base) = self.port_base
            && Some(base) != kept.port_base
        {
            let kept = match kept.port_base {
                Some(base) => format!("port base {base}"),
                None => "the default ports".to_owned(),
            };
            return Err(Error::Contradiction {
                option: "port-base",
                given: base,
                kept,
            });
        }
        Ok(())
    }
}
