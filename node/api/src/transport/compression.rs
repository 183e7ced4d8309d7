//! Requests that their clients have compressed, within the bounds of others.

use std::io::Read;

use flate2::bufread::{MultiGzDecoder, ZlibDecoder};

use super::body::{Bodies, BodyError, SMALL, WholeBody, run_blocking_if};

/// What is taken, as headers list it.
pub(super) const ACCEPTED: &str = "identity, deflate, gzip";

/// A way to compress that is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Compression {
    Deflate,
    Gzip,
}

impl Compression {
    /// The one that a header names.
    pub(super) fn named(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "deflate" => Some(Self::Deflate),
            "gzip" | "x-gzip" => Some(Self::Gzip),
            _ => None,
        }
    }

    fn expand(self, bytes: &[u8], limit: usize) -> Result<Vec<u8>, BodyError> {
        let mut plain = Vec::new();
        // One byte more shows that there is more.
        let most = limit as u64 + 1;
        let read = match self {
            Self::Deflate => ZlibDecoder::new(bytes).take(most).read_to_end(&mut plain),
            Self::Gzip => MultiGzDecoder::new(bytes)
                .take(most)
                .read_to_end(&mut plain),
        };
        match read {
            Ok(read) if read > limit => Err(BodyError::TooLarge),
            Ok(_) => Ok(plain),
            Err(_) => Err(BodyError::Compression),
        }
    }
}

/// The body as it was before, if it has at most `limit` bytes. One that is large then needs the same permit as if it had come
/// so.
pub(super) async fn expand(
    bodies: &Bodies,
    body: WholeBody,
    by: Compression,
    limit: usize,
) -> Result<WholeBody, BodyError> {
    let WholeBody { bytes, large } = body;
    let large = match large {
        Some(permit) => permit,
        None => match by.expand(&bytes, SMALL) {
            Err(BodyError::TooLarge) => bodies.permit().await?,
            small => {
                let bytes = small?.into();
                return Ok(WholeBody { bytes, large: None });
            }
        },
    };
    let plain = run_blocking_if(true, move || by.expand(&bytes, limit)).await;
    Ok(WholeBody {
        bytes: plain.ok_or(BodyError::Broken)??.into(),
        large: Some(large),
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::write::{GzEncoder, ZlibEncoder};

    use super::*;
    use crate::transport::body::MESSAGE_BYTES;

    fn body(bytes: Vec<u8>) -> WholeBody {
        WholeBody {
            bytes: bytes.into(),
            large: None,
        }
    }

    #[tokio::test]
    async fn what_is_large_once_expanded_has_the_bounds_of_a_large_body() {
        let bodies = Bodies::new();
        for size in [0, 1, SMALL, SMALL + 1, MESSAGE_BYTES, MESSAGE_BYTES + 1] {
            let plain = vec![7; size];
            let mut gzip = GzEncoder::new(Vec::new(), flate2::Compression::fast());
            gzip.write_all(&plain).unwrap();
            let mut zlib = ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
            zlib.write_all(&plain).unwrap();
            for (by, bytes) in [
                (Compression::Gzip, gzip.finish().unwrap()),
                (Compression::Deflate, zlib.finish().unwrap()),
            ] {
                let expanded = expand(&bodies, body(bytes), by, MESSAGE_BYTES).await;
                if size > MESSAGE_BYTES {
                    assert_eq!(expanded.unwrap_err(), BodyError::TooLarge);
                    continue;
                }
                let expanded = expanded.unwrap();
                assert_eq!(expanded.large.is_some(), size > SMALL);
                assert!(expanded.bytes == plain);
            }
        }
    }
}
