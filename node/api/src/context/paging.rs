//! Lists in pages. A page token is the place where a page ended, in base64url, behind a check that knows the list.
//!
//! A token of another list, or one that was made up, is refused. A page goes on after its token whatever was created
//! or deleted meanwhile.

use std::sync::Arc;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use mainstay_core::{ids::ResourceId, state::catalog::Resource};
use ring::digest::{SHA256, digest};
use tonic::Status;

/// Entries of a page unless the client says how many.
const DEFAULT_SIZE: usize = 100;
/// Bytes of a page: clients of gRPC read 4 MiB unless told otherwise.
pub(crate) const PAGE_BYTES: usize = 7 * 512 * 1024;
/// Bytes of the check. It finds mistakes of clients, and is no protection against forged tokens.
const CHECK: usize = 4;

/// A page as a client asks for it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PageRequest<'a> {
    /// What is listed, and of which resource or folder: a token counts for this list only.
    pub(crate) list: &'static str,
    pub(crate) of: &'a str,
    /// At most so many entries; 0 is the default.
    pub(crate) size: i64,
    /// Empty for the first page.
    pub(crate) token: &'a str,
}

impl PageRequest<'_> {
    /// Reads the page, and gives the token of the next one, which is empty if there is none.
    ///
    /// `entries` are those behind a place, which `decode` reads from the token and `encode` writes into it. `bytes` says how
    /// long each is in the answer: a page ends early before it gets too long for clients.
    pub(crate) fn read<P, E, I: Iterator<Item = E>>(
        self,
        decode: impl FnOnce(&[u8]) -> Result<P, Status>,
        entries: impl FnOnce(Option<P>) -> I,
        encode: impl FnOnce(&E) -> Vec<u8>,
        bytes: impl Fn(&E) -> usize,
    ) -> Result<(Vec<E>, String), Status> {
        let after = self.place()?.map(|place| decode(&place)).transpose()?;
        let size = self.limit();
        let mut page: Vec<E> = Vec::new();
        let (mut has_more, mut left) = (false, PAGE_BYTES);
        for entry in entries(after) {
            let bytes = bytes(&entry);
            // One always fits, or the list would not go on.
            if page.len() == size || (bytes > left && !page.is_empty()) {
                has_more = true;
                break;
            }
            left = left.saturating_sub(bytes);
            page.push(entry);
        }
        let last = page.last().filter(|_| has_more);
        let token = last.map(|last| self.token_at(&encode(last)));
        Ok((page, token.unwrap_or_default()))
    }

    /// The most entries that the page has; at least 1.
    pub(crate) fn limit(self) -> usize {
        match usize::try_from(self.size) {
            Ok(0) | Err(_) => DEFAULT_SIZE,
            Ok(size) => size,
        }
    }

    /// Where the page before ended; nothing on the first.
    pub(crate) fn place(self) -> Result<Option<Vec<u8>>, Status> {
        if self.token.is_empty() {
            return Ok(None);
        }
        let bytes = URL_SAFE_NO_PAD
            .decode(self.token)
            .map_err(|_| invalid_token())?;
        let (check, place) = bytes.split_at_checked(CHECK).ok_or_else(invalid_token)?;
        if check != self.check(place) {
            return Err(invalid_token());
        }
        Ok(Some(place.to_vec()))
    }

    pub(crate) fn token_at(self, place: &[u8]) -> String {
        let mut bytes = self.check(place).to_vec();
        bytes.extend_from_slice(place);
        URL_SAFE_NO_PAD.encode(bytes)
    }

    fn check(self, place: &[u8]) -> [u8; CHECK] {
        let mut bytes = Vec::new();
        for part in [self.list.as_bytes(), self.of.as_bytes(), place] {
            bytes.extend_from_slice(&part.len().to_be_bytes());
            bytes.extend_from_slice(part);
        }
        let digest = digest(&SHA256, &bytes);
        let mut check = [0; CHECK];
        check.copy_from_slice(&digest.as_ref()[..CHECK]);
        check
    }
}

/// A token that is none of this list.
pub(crate) fn invalid_token() -> Status {
    Status::invalid_argument("page_token: not valid for this list; start with an empty token")
}

/// An ID in a token.
pub(crate) fn id(bytes: &[u8]) -> Result<ResourceId, Status> {
    let text = std::str::from_utf8(bytes).map_err(|_| invalid_token())?;
    text.parse().map_err(|_| invalid_token())
}

/// The place of a list that is ordered by ID.
pub(crate) fn place_of(resource: &&Arc<Resource>) -> Vec<u8> {
    resource.id.as_str().as_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_no_longer_than_clients_read() {
        let mut token = String::new();
        let mut sizes = Vec::new();
        loop {
            let request = PageRequest {
                list: "a",
                of: "f",
                size: 1_000,
                token: &token,
            };
            let decode = |place: &[u8]| place.first().copied().ok_or_else(invalid_token);
            let entries = |after: Option<u8>| after.map_or(0, |after| after + 1)..10_u8;
            // The last one is longer than a page.
            let bytes = |entry: &u8| PAGE_BYTES / if *entry == 9 { 1 } else { 4 } + 1;
            let (page, next) = request
                .read(decode, entries, |last| vec![*last], bytes)
                .unwrap();
            sizes.push(page.len());
            if next.is_empty() {
                break;
            }
            token = next;
        }
        assert_eq!(sizes, [3, 3, 3, 1]);
    }

    #[test]
    fn a_token_counts_for_its_list_only() {
        let page = |list, of, token| {
            let request = PageRequest {
                list,
                of,
                size: 2,
                token,
            };
            let decode = |place: &[u8]| place.first().copied().ok_or_else(invalid_token);
            let entries = |after: Option<u8>| after.map_or(0, |after| after + 1)..5_u8;
            request.read(decode, entries, |last| vec![*last], |_| 1)
        };
        let (first, token) = page("a", "f", "").unwrap();
        assert_eq!(first, [0, 1]);
        let (second, next) = page("a", "f", &token).unwrap();
        assert_eq!(second, [2, 3]);
        assert_eq!(page("a", "f", &next).unwrap(), (vec![4], String::new()));
        for (list, of) in [("b", "f"), ("a", "g")] {
            assert!(page(list, of, &token).is_err());
        }
        for invalid_token in ["x", "AAAA", "!", "AAAAAAAA"] {
            assert!(page("a", "f", invalid_token).is_err(), "{invalid_token}");
        }
    }
}
