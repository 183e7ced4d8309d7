//! Encrypted backups and segments: a header of two lines, then AES-256-GCM in numbered parts. See `docs/reference/backup-format.md`.

use std::{
    fmt,
    io::{self, BufRead, BufReader, Cursor, Read, Write},
    path::{Path, PathBuf},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use mainstay_server::{runtime::random, storage::backup_file::Description};
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey},
    digest::{SHA256, digest},
    hkdf::{HKDF_SHA256, Salt},
};
use serde::{Deserialize, Serialize};

use super::Error;

const SIGNATURE: &[u8] = b"mainstay-encrypted/1\n";
const ANY_VERSION: &[u8] = b"mainstay-encrypted/";
const MAX_HEADER_BYTES: u64 = 64 * 1024;
/// The last part is shorter, and may be empty.
const PART_BYTES: usize = 64 * 1024;
const TAG_BYTES: usize = 16;
const KEY_BYTES: usize = 32;
const MAX_KEY_FILE_BYTES: u64 = 4096;

#[derive(Clone)]
struct Key {
    id: String,
    secret: [u8; KEY_BYTES],
}

impl Key {
    fn new(secret: [u8; KEY_BYTES]) -> Self {
        let hash = digest(&SHA256, &[b"mainstay key ID".as_slice(), &secret].concat());
        let id = hash.as_ref()[..8].iter().map(|byte| format!("{byte:02x}"));
        Self {
            id: id.collect(),
            secret,
        }
    }

    fn read(path: &Path) -> Result<Self, Error> {
        let decoded = BASE64_STANDARD.decode(path.to_string_lossy().trim());
        if decoded.is_ok_and(|secret| secret.len() == KEY_BYTES) && !path.exists() {
            return Err(Error::Archive(
                "--key-file: expected the name of a file, not the key itself".to_owned(),
            ));
        }
        let mut bytes = Vec::new();
        std::fs::File::open(path)
            .and_then(|file| file.take(MAX_KEY_FILE_BYTES).read_to_end(&mut bytes))
            .map_err(Error::file("cannot read the key file", path))?;
        let text = mainstay_files::text::decode_lossy(&bytes);
        let text: String = text.split_whitespace().collect();
        let secret = BASE64_STANDARD.decode(text).ok();
        let secret = secret.and_then(|secret| secret.try_into().ok());
        secret.map(Self::new).ok_or_else(|| {
            Error::Archive(format!(
                "the key file {} is invalid: expected 32 bytes in Base64, as from `openssl rand -base64 32`",
                path.display()
            ))
        })
    }

    /// The key of one object. It depends on the whole header, which therefore cannot be changed.
    fn cipher(&self, header: &[u8]) -> io::Result<Cipher> {
        let salt = Salt::new(HKDF_SHA256, digest(&SHA256, header).as_ref());
        let extracted = salt.extract(&self.secret);
        let key = extracted.expand(&[SIGNATURE], &AES_256_GCM);
        let key = key.map_err(|_| io::Error::other("cannot derive a key"))?;
        Ok(Cipher {
            key: LessSafeKey::new(UnboundKey::from(key)),
            parts: 0,
        })
    }
}

/// The first key encrypts, and all decrypt. Without any, nothing is encrypted.
#[derive(Clone, Default)]
pub(crate) struct Keys(Vec<Key>);

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.ids()).finish()
    }
}

impl Keys {
    pub(crate) fn read(files: &[PathBuf]) -> Result<Self, Error> {
        let keys = files.iter().map(|file| Key::read(file));
        keys.collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn only_first(&self) -> Self {
        Self(self.0.iter().take(1).cloned().collect())
    }

    fn ids(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|key| key.id.as_str())
    }

    /// `description` stays readable, so that `list` and `fetch` need no key.
    pub(super) fn encrypt<W: Write>(
        &self,
        mut out: W,
        description: Option<&Description>,
    ) -> io::Result<Encryptor<W>> {
        let mut cipher = None;
        if let Some(key) = self.0.first() {
            let mut salt = [0; KEY_BYTES];
            random::fill(&mut salt)?;
            let fields = Header {
                key_id: key.id.clone(),
                salt: BASE64_STANDARD.encode(salt),
                description: description.cloned(),
            };
            let header = [SIGNATURE, &serde_json::to_vec(&fields)?, b"\n"].concat();
            out.write_all(&header)?;
            cipher = Some(key.cipher(&header)?);
        }
        Ok(Encryptor {
            out,
            cipher,
            part: Vec::new(),
        })
    }

    /// # Errors
    /// `InvalidData` if these keys do not fit the object.
    pub(super) fn decrypt<'a>(&self, source: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
        let (header, source) = read_header(source)?;
        let Some((fields, header)) = header else {
            return match self.0.is_empty() {
                true => Ok(source),
                // Anyone who can write to the bucket could otherwise plant a state.
                false => Err(invalid(
                    "it is not encrypted, or its beginning is damaged, and --key-file is given",
                )),
            };
        };
        let Some(key) = self.0.iter().find(|key| key.id == fields.key_id) else {
            let given = Vec::from_iter(self.ids()).join(", ");
            return Err(invalid(format!(
                "it is encrypted with the key {:?}, and {}",
                fields.key_id,
                match given.is_empty() {
                    true => "--key-file is missing".to_owned(),
                    false => format!("--key-file has only {given}"),
                }
            )));
        };
        Ok(Box::new(Decryptor {
            source,
            cipher: key.cipher(&header)?,
            part: Cursor::default(),
            has_ended: false,
        }))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Header {
    key_id: String,
    salt: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) description: Option<Description>,
}

/// The fields and bytes of the header, if the object is encrypted.
type FoundHeader = Option<(Header, Vec<u8>)>;

/// Also returns the rest of the object: all of it, if it is not encrypted.
pub(super) fn read_header<'a>(
    source: impl Read + 'a,
) -> io::Result<(FoundHeader, Box<dyn Read + 'a>)> {
    let (mut source, mut header) = (BufReader::new(source), Vec::new());
    source
        .by_ref()
        .take(SIGNATURE.len() as u64)
        .read_to_end(&mut header)?;
    if !header.starts_with(ANY_VERSION) {
        return Ok((None, Box::new(Cursor::new(header).chain(source))));
    }
    if header != SIGNATURE {
        return Err(invalid("it is damaged, or encrypted by a later release"));
    }
    source
        .by_ref()
        .take(MAX_HEADER_BYTES)
        .read_until(b'\n', &mut header)?;
    let fields = serde_json::from_slice(&header[SIGNATURE.len()..]);
    let fields = fields.map_err(|_| invalid("its header is truncated or damaged"))?;
    Ok((Some((fields, header)), Box::new(source)))
}

pub(super) fn invalid(problem: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem.into())
}

struct Cipher {
    key: LessSafeKey,
    parts: u64,
}

impl Cipher {
    /// The part's number and whether it is the last, so that parts can be neither reordered nor cut off.
    fn next_nonce(&mut self, is_last: bool) -> Nonce {
        let mut nonce = [0; 12];
        nonce[3..11].copy_from_slice(&self.parts.to_be_bytes());
        nonce[11] = is_last.into();
        self.parts += 1;
        Nonce::assume_unique_for_key(nonce)
    }
}

pub(super) struct Encryptor<W> {
    out: W,
    cipher: Option<Cipher>,
    part: Vec<u8>,
}

impl<W: Write> Encryptor<W> {
    /// Without this call, the object is truncated.
    pub(super) fn finish(mut self) -> io::Result<W> {
        self.write_part()?;
        self.out.flush()?;
        Ok(self.out)
    }

    fn write_part(&mut self) -> io::Result<()> {
        if let Some(cipher) = &mut self.cipher {
            let nonce = cipher.next_nonce(self.part.len() < PART_BYTES);
            let sealed = cipher
                .key
                .seal_in_place_append_tag(nonce, Aad::empty(), &mut self.part);
            sealed.map_err(|_| io::Error::other("cannot encrypt"))?;
        }
        self.out.write_all(&self.part)?;
        self.part.clear();
        Ok(())
    }
}

impl<W: Write> Write for Encryptor<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(PART_BYTES - self.part.len());
        self.part.extend_from_slice(&bytes[..taken]);
        if self.part.len() == PART_BYTES {
            self.write_part()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

struct Decryptor<R> {
    source: R,
    cipher: Cipher,
    part: Cursor<Vec<u8>>,
    has_ended: bool,
}

impl<R: Read> Read for Decryptor<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.part.fill_buf()?.is_empty() && !self.has_ended {
            let mut part = Vec::with_capacity(PART_BYTES + TAG_BYTES);
            let mut next = self.source.by_ref().take((PART_BYTES + TAG_BYTES) as u64);
            let is_last = next.read_to_end(&mut part)? < PART_BYTES + TAG_BYTES;
            let nonce = self.cipher.next_nonce(is_last);
            let opened = self
                .cipher
                .key
                .open_in_place(nonce, Aad::empty(), &mut part);
            let length = opened
                .map_err(|_| invalid("a part of it cannot be decrypted"))?
                .len();
            part.truncate(length);
            (self.part, self.has_ended) = (Cursor::new(part), is_last);
        }
        self.part.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(secrets: &[u8]) -> Keys {
        Keys(
            secrets
                .iter()
                .map(|byte| Key::new([*byte; KEY_BYTES]))
                .collect(),
        )
    }

    fn encrypted(keys: &Keys, content: &[u8]) -> Vec<u8> {
        let mut writer = keys.encrypt(Vec::new(), None).unwrap();
        writer.write_all(content).unwrap();
        writer.finish().unwrap()
    }

    fn decrypted(keys: &Keys, object: &[u8]) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        keys.decrypt(object)?.read_to_end(&mut content)?;
        Ok(content)
    }

    #[test]
    fn any_length_is_decrypted_by_any_of_the_keys() {
        for length in [
            0,
            1,
            PART_BYTES - 1,
            PART_BYTES,
            PART_BYTES + 1,
            2 * PART_BYTES,
        ] {
            let content = vec![7; length];
            let object = encrypted(&keys(&[1]), &content);
            assert!(decrypted(&keys(&[2, 1]), &object).unwrap() == content);
            assert!(encrypted(&keys(&[]), &content) == content);
        }
    }

    #[test]
    fn parts_cannot_be_dropped_reordered_or_added() {
        const PART: usize = PART_BYTES + TAG_BYTES;
        let keys = keys(&[1]);
        let object = encrypted(&keys, &vec![7; 2 * PART_BYTES]);
        let (header, parts) = object.split_at(object.len() - 2 * PART - TAG_BYTES);
        let (first, second, last) = (&parts[..PART], &parts[PART..2 * PART], &parts[2 * PART..]);
        for changed in [
            [header, first, second].concat(),
            [header, first, last].concat(),
            [header, second, first, last].concat(),
            [header, parts, b"x"].concat(),
            [&header[..header.len() - 1], b" \n", parts].concat(),
        ] {
            let error = decrypted(&keys, &changed).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        }
    }

    #[test]
    fn a_missing_wrong_or_needless_key_is_named() {
        let object = encrypted(&keys(&[1]), b"content");
        let error = |secrets, object| decrypted(&keys(secrets), object).unwrap_err().to_string();
        assert!(error(&[], &object).contains("--key-file is missing"));
        assert!(error(&[2], &object).contains(&keys(&[2]).0[0].id));
        assert!(error(&[1], b"content").contains("not encrypted"));
    }
}
