//! The file of a backup: what it holds is described in a line of JSON, then comes the replicated state as in a snapshot,
//! and the SHA-256 of that state. All of it is compressed by gzip, so that common tools can show and check it.
//!
//! Written and read by `commands::backup`. What the state means is the core's business.

use std::{
    fmt,
    io::{self, BufRead, BufReader, Chain, Cursor, Read, Write},
};

use flate2::{Compression, read::MultiGzDecoder, write::GzEncoder};
use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use serde::{Deserialize, Serialize};

/// The version of the file that this build writes, and the newest that it reads.
const FORMAT: u32 = 1;
/// A description has some hundred bytes. Anything longer is another file.
const MAX_DESCRIPTION: u64 = 64 * 1024;
/// The most that is read at once.
const CHUNK: usize = 1 << 20;
/// Enough of a file's first bytes to recognize its type.
const SIGNATURE_BYTES: u64 = 64;
const GZIP_SIGNATURE: &[u8] = b"\x1f\x8b";
/// Binary and ASCII-armored.
const AGE_SIGNATURES: [&[u8]; 2] = [
    b"age-encryption.org/",
    b"-----BEGIN AGE ENCRYPTED FILE-----",
];
const DESCRIPTION_SIGNATURE: &[u8] = b"{\"mainstay_backup\":";

/// SHA-256 of a state as a snapshot has it.
pub type StateDigest = [u8; SHA256_OUTPUT_LEN];

/// Why a file cannot be read as a backup.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("it is not a backup from `mainstay backup create`, or its beginning is damaged")]
    Foreign,
    #[error("it is empty: the command that should have written the backup failed")]
    Empty,
    #[error(
        "it is encrypted with age: decrypt it with `age -d -i KEY FILE`, and pipe that into this command with `-` as the file"
    )]
    Encrypted,
    #[error(
        "it is a decompressed backup: compress it with `gzip -c FILE`, and pipe that into this command with `-` as the file"
    )]
    Decompressed,
    #[error("it has format {found}, and this release reads format {FORMAT}; use a later release")]
    Format { found: u32 },
    #[error("it is truncated or damaged; use another copy, or an earlier backup")]
    Cut,
    #[error(
        "it is damaged, or other data follows its end ({what}); use another copy, or an earlier backup"
    )]
    Damaged { what: String },
    #[error("cannot read it")]
    Io(#[source] io::Error),
}

impl Error {
    fn of_gzip(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Self::Cut,
            io::ErrorKind::InvalidInput | io::ErrorKind::InvalidData => Self::Damaged {
                what: error.to_string(),
            },
            _ => Self::Io(error),
        }
    }

    /// For a file that does not begin like gzip.
    fn of_signature(signature: &[u8]) -> Self {
        if signature.is_empty() {
            Self::Empty
        } else if AGE_SIGNATURES.iter().any(|age| signature.starts_with(age)) {
            Self::Encrypted
        } else if signature.starts_with(DESCRIPTION_SIGNATURE) {
            Self::Decompressed
        } else {
            Self::Foreign
        }
    }
}

/// What a backup is of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// The version of the file's format.
    mainstay_backup: u32,
    pub cluster_id: String,
    /// The name of the node that gave the state.
    pub node: String,
    /// The release that the node runs.
    pub version: String,
    /// RFC 3339.
    pub made_at: String,
    /// The last log entry in the state.
    pub index: u64,
    pub feature_level: u32,
}

impl Description {
    pub fn new(
        cluster_id: String,
        node: String,
        version: String,
        made_at: String,
        index: u64,
        feature_level: u32,
    ) -> Self {
        Self {
            mainstay_backup: FORMAT,
            cluster_id,
            node,
            version,
            made_at,
            index,
            feature_level,
        }
    }
}

/// Takes the state in pieces of any size.
#[derive(Debug)]
pub struct BackupWriter<W: Write> {
    compressed: GzEncoder<W>,
    digest: StateHasher,
    state_bytes: u64,
}

impl<W: Write> BackupWriter<W> {
    /// # Errors
    /// Those of `out`.
    pub fn new(out: W, description: &Description) -> io::Result<Self> {
        // Most of a state are hashes, certificates and payloads, which a higher level makes hardly smaller.
        let mut compressed = GzEncoder::new(out, Compression::fast());
        serde_json::to_writer(&mut compressed, description)?;
        compressed.write_all(b"\n")?;
        Ok(Self {
            compressed,
            digest: StateHasher::default(),
            state_bytes: 0,
        })
    }

    /// Ends the file, and gives how many bytes the state has. Without this it is incomplete.
    ///
    /// # Errors
    /// Those of `out`.
    pub fn finish(mut self) -> io::Result<(W, u64)> {
        self.compressed.write_all(self.digest.0.finish().as_ref())?;
        Ok((self.compressed.finish()?, self.state_bytes))
    }
}

impl<W: Write> Write for BackupWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.compressed.write_all(bytes)?;
        self.digest.0.update(bytes);
        self.state_bytes += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.compressed.flush()
    }
}

/// Gives the state in chunks, and checks it as it goes.
#[derive(Debug)]
pub struct BackupReader<R: Read> {
    content: BufReader<MultiGzDecoder<Chain<Cursor<Vec<u8>>, R>>>,
    description: Description,
    /// The last bytes that were read: at the end of the file they are the digest.
    held: Vec<u8>,
    digest: Option<StateHasher>,
    found: Option<StateDigest>,
}

impl<R: Read> BackupReader<R> {
    /// Reads the description.
    ///
    /// # Errors
    /// If the file is no backup, or one of a later release.
    pub fn open(mut file: R) -> Result<Self, Error> {
        #[derive(Deserialize)]
        struct AnyFormat {
            mainstay_backup: u32,
        }
        let mut signature = Vec::new();
        let mut start = file.by_ref().take(SIGNATURE_BYTES);
        start.read_to_end(&mut signature).map_err(Error::Io)?;
        if !signature.starts_with(GZIP_SIGNATURE) {
            return Err(Error::of_signature(&signature));
        }
        // Reads to the end of the file: gzip allows several members, and anything else there is damage.
        let decoder = MultiGzDecoder::new(Cursor::new(signature).chain(file));
        let mut content = BufReader::with_capacity(CHUNK, decoder);
        let mut line = Vec::new();
        let mut start = content.by_ref().take(MAX_DESCRIPTION);
        start.read_until(b'\n', &mut line).map_err(Error::of_gzip)?;
        let format: AnyFormat = serde_json::from_slice(&line).map_err(|_| Error::Foreign)?;
        if format.mainstay_backup != FORMAT {
            // The number can be trusted only after gzip's checksum, which comes last.
            io::copy(&mut content, &mut io::sink()).map_err(Error::of_gzip)?;
            let found = format.mainstay_backup;
            return Err(Error::Format { found });
        }
        let description = serde_json::from_slice(&line).map_err(|error| Error::Damaged {
            what: format!("its description cannot be read: {error}"),
        })?;
        Ok(Self {
            content,
            description,
            held: Vec::new(),
            digest: Some(StateHasher::default()),
            found: None,
        })
    }

    pub fn description(&self) -> &Description {
        &self.description
    }

    /// The digest of the state, once [`Self::next_chunk`] has given all of it.
    pub fn digest(&self) -> Option<&StateDigest> {
        self.found.as_ref()
    }

    /// The next bytes of the state; nothing after the last, which was checked then.
    ///
    /// # Errors
    /// If the file cannot be read, is cut short, or holds other bytes than were written.
    pub fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, Error> {
        while let Some(digest) = &mut self.digest {
            let bytes = self.content.fill_buf().map_err(Error::of_gzip)?;
            if bytes.is_empty() {
                let found = self.digest.take().map(|digest| digest.0.finish());
                let found = found.as_ref().map_or(&[][..], AsRef::as_ref);
                if self.held != found {
                    return Err(Error::Damaged {
                        what: "the checksum of the state does not match".to_owned(),
                    });
                }
                self.found = self.held.as_slice().try_into().ok();
                break;
            }
            let length = bytes.len();
            self.held.extend_from_slice(bytes);
            self.content.consume(length);
            if self.held.len() > SHA256_OUTPUT_LEN {
                let last = self.held.split_off(self.held.len() - SHA256_OUTPUT_LEN);
                let chunk = std::mem::replace(&mut self.held, last);
                digest.0.update(&chunk);
                return Ok(Some(chunk));
            }
        }
        Ok(None)
    }
}

/// Makes the digest of what is written to it.
pub struct StateHasher(Context);

impl fmt::Debug for StateHasher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateHasher").finish_non_exhaustive()
    }
}

impl Default for StateHasher {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl StateHasher {
    /// The digest of all that was written.
    pub fn finish(self) -> StateDigest {
        let mut digest = [0; SHA256_OUTPUT_LEN];
        digest.copy_from_slice(self.0.finish().as_ref());
        digest
    }

    /// Whether all that was written has this digest.
    pub fn is(self, digest: &StateDigest) -> bool {
        self.finish() == *digest
    }
}

impl Write for StateHasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn description() -> Description {
        let text = str::to_owned;
        Description::new(
            text("c1"),
            text("n0"),
            text("1.0.0"),
            text("2026-01-01T00:00:00Z"),
            7,
            5,
        )
    }

    fn written(state: &[u8]) -> Vec<u8> {
        let mut writer = BackupWriter::new(Vec::new(), &description()).unwrap();
        for piece in state.chunks(1_000) {
            writer.write_all(piece).unwrap();
        }
        let (file, bytes) = writer.finish().unwrap();
        assert_eq!(bytes, state.len() as u64);
        file
    }

    fn read(file: &[u8]) -> Result<Vec<u8>, Error> {
        let mut reader = BackupReader::open(file)?;
        let mut state = Vec::new();
        while let Some(chunk) = reader.next_chunk()? {
            state.extend(chunk);
        }
        assert_eq!(*reader.description(), description());
        let mut digest = StateHasher::default();
        digest.write_all(&state).unwrap();
        assert!(digest.is(reader.digest().unwrap()));
        Ok(state)
    }

    /// Bytes that do not get much smaller.
    fn state(length: u32) -> Vec<u8> {
        let numbers = (0..length).map(|n| n.wrapping_mul(2_654_435_761).to_le_bytes());
        numbers.flatten().collect()
    }

    #[test]
    fn a_state_comes_back_as_it_was() {
        for length in [0, 1, 8, 1_000_000] {
            let state = state(length);
            assert_eq!(read(&written(&state)).unwrap(), state);
        }
    }

    #[test]
    fn a_cut_or_changed_file_is_refused_wherever_it_is_hurt() {
        let file = written(&state(5_000));
        for end in (0..file.len()).step_by(97) {
            let error = read(&file[..end]).unwrap_err();
            assert!(matches!(error, Error::Cut | Error::Empty), "{end}: {error}");
        }
        let mut refused = 0;
        let places: Vec<usize> = (0..file.len()).step_by(97).collect();
        for at in &places {
            let mut changed = file.clone();
            changed[*at] ^= 0x10;
            match read(&changed) {
                // Some bits of gzip mean nothing, such as the time in its header.
                Ok(found) => assert_eq!(found, state(5_000)),
                Err(_) => refused += 1,
            }
        }
        assert!(
            refused * 10 > places.len() * 9,
            "{refused} of {}",
            places.len()
        );
    }

    #[test]
    fn other_files_and_later_formats_are_named() {
        for other in [&b"hello"[..], &[0; 4096]] {
            assert!(matches!(read(other), Err(Error::Foreign)));
        }
        let gzipped = |text: &[u8]| {
            let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
            gzip.write_all(text).unwrap();
            gzip.finish().unwrap()
        };
        assert!(matches!(read(&gzipped(b"{}\n")), Err(Error::Foreign)));
        let later = gzipped(b"{\"mainstay_backup\":2,\"new\":1}\nx");
        assert!(matches!(read(&later), Err(Error::Format { found: 2 })));
    }
}
