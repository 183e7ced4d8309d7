//! Where a page of aliases ended, small enough for a page token whatever the alias's length.
//!
//! Aliases are listed in their order. The token names the device and the hash of the last one; where that alias is
//! gone meanwhile, the list goes on from the alias's first bytes: some may come twice, none is lost.

use mainstay_core::{ids::ResourceId, state::catalog::Catalog};
use ring::digest::{SHA256, digest};
use tonic::Status;

use crate::context::paging;

const ID: usize = 20;
const HASH: usize = 8;
/// First bytes of the alias: with the rest and the check 56 bytes, 75 characters of at most 100.
const BEGIN: usize = 24;

#[derive(Debug)]
pub(super) struct AliasPlace {
    device: ResourceId,
    hash: [u8; HASH],
    begin: String,
}

impl AliasPlace {
    pub(super) fn encode(alias: &str, device: ResourceId) -> Vec<u8> {
        let mut bytes = device.as_str().as_bytes().to_vec();
        bytes.extend_from_slice(&hash(alias));
        let mut end = alias.len().min(BEGIN);
        while !alias.is_char_boundary(end) {
            end -= 1;
        }
        bytes.extend_from_slice(&alias.as_bytes()[..end]);
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Status> {
        let (device, rest) = bytes
            .split_at_checked(ID)
            .ok_or_else(paging::invalid_token)?;
        let (hash, begin) = rest
            .split_first_chunk::<HASH>()
            .ok_or_else(paging::invalid_token)?;
        Ok(Self {
            device: paging::id(device)?,
            hash: *hash,
            begin: String::from_utf8(begin.to_vec()).map_err(|_| paging::invalid_token())?,
        })
    }

    /// The alias after which the list goes on.
    pub(super) fn resume(&self, catalog: &Catalog) -> String {
        let aliases = catalog.aliases_of(&self.device);
        let last = aliases.iter().find(|alias| hash(&alias.alias) == self.hash);
        last.map_or_else(|| self.before(), |last| last.alias.to_string())
    }

    /// What no alias that begins so is before, and that is no alias itself: a list goes on after what it is given.
    fn before(&self) -> String {
        let mut text = self.begin.clone();
        text.pop();
        text
    }
}

fn hash(alias: &str) -> [u8; HASH] {
    let digest = digest(&SHA256, alias.as_bytes());
    let mut hash = [0; HASH];
    hash.copy_from_slice(&digest.as_ref()[..HASH]);
    hash
}
