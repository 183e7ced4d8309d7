//! PEM as people have it: the one reader of certificates and keys, whatever they are for.
//!
//! A file is read whole, or refused with the line that is wrong: what is not understood is never left out without a
//! word, since half a chain works for some clients and not for others. So blocks may follow each other on one line,
//! as files that were joined have them, and the text may be in any form that [`text`] reads. Text around the blocks
//! does no harm. A certificate or key in DER is taken too. A library that wants PEM gets what [`write_certificates`] makes of the result: given the file, it would
//! read it in its own way.

use std::{fs, io, path::Path};

use base64::{
    Engine, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig, general_purpose::STANDARD},
};
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer,
    pem::{PemObject, SectionKind},
};

use crate::{
    der_form::{self, Form},
    text,
};

#[cfg(test)]
mod pem_test;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
const PKCS_12: &str = "PKCS #12 (.p12, .pfx)";
const KEYSTORE: &str = "a Java keystore";
/// The longest label that is shown; a longer one is another text.
const MAX_LABEL: usize = 40;
/// Characters of a line.
const COLUMNS: usize = 64;
/// Some tools leave out the padding.
const LENIENT: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// What is wrong with a file of certificates or keys. No message shows its text: it may be a key.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read.
    #[error(transparent)]
    Read(#[from] io::Error),
    /// A line that begins or ends a block, and is cut.
    #[error("line {line}: expected -----BEGIN or -----END followed by a label and five hyphens")]
    Marker {
        /// Its line, from 1.
        line: usize,
    },
    /// A block without its last line, or with that of another.
    #[error("line {line}: the block {label} has no END line")]
    Open {
        line: usize,
        /// What it is called.
        label: String,
    },
    /// A last line without a block before it: the first line is damaged.
    #[error("line {line}: the block {label} has no BEGIN line")]
    End {
        line: usize,
        /// What it is called.
        label: String,
    },
    /// The text in a block is not base64.
    #[error("line {line}: the block {label} is not valid base64")]
    Base64 {
        line: usize,
        /// What it is called.
        label: String,
    },
    /// Something that may hold certificates, and is not read.
    #[error("line {line}: found a {label} block; expected CERTIFICATE")]
    Unknown {
        line: usize,
        /// What it is called.
        label: String,
    },
    /// A private key that needs a passphrase.
    #[error("line {line}: the private key is encrypted; expected one without a passphrase")]
    Encrypted { line: usize },
    #[error("no {0} found")]
    None(&'static str),
    /// A file in another form, of which a program has to make PEM.
    #[error("the file is {form}; expected PEM. To convert it, run: {command}")]
    Form {
        form: &'static str,
        command: &'static str,
    },
}

#[derive(Clone, PartialEq, Eq)]
pub struct Block {
    /// What it is called, such as `CERTIFICATE`.
    pub label: String,
    /// Where it begins, from 1.
    pub line: usize,
    /// Its bytes; none of a block that nothing here reads.
    pub der: Vec<u8>,
}

impl std::fmt::Debug for Block {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Block")
            .field("label", &self.label)
            .field("line", &self.line)
            .finish_non_exhaustive()
    }
}

impl Block {
    /// What it is, if rustls knows it.
    pub fn kind(&self) -> Option<SectionKind> {
        SectionKind::try_from(self.label.as_bytes()).ok()
    }

    /// Whether it is a private key, also one that nothing here can use.
    pub fn is_private_key(&self) -> bool {
        self.label.ends_with("PRIVATE KEY")
    }

    /// Whether it is a certificate.
    pub fn is_certificate(&self) -> bool {
        // The second is an old name for the same.
        self.label == "CERTIFICATE" || self.label == "X509 CERTIFICATE"
    }

    /// Whether certificates may be in it, which nothing here reads.
    fn may_hold_certificates(&self) -> bool {
        let label = &self.label;
        let other = ["REQUEST", "ATTRIBUTE", "CRL"];
        !other.iter().any(|part| label.contains(part))
            && ["CERT", "PKCS7", "PKCS #7", "CMS"]
                .iter()
                .any(|part| label.contains(part))
    }
}

/// All certificates of a file, in their order; at least one.
///
/// # Errors
///
/// [`Error`].
pub fn certificates_of_file(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    certificates(&fs::read(path)?)
}

/// All certificates of a text, in their order; at least one. Or a single one in DER.
///
/// # Errors
///
/// [`Error`].
pub fn certificates(text: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    match der_form::form(text) {
        None => {}
        Some(Form::Certificate) => return Ok(vec![text.to_vec().into()]),
        Some(Form::Pkcs8 | Form::Pkcs1 | Form::Sec1 | Form::EncryptedKey | Form::Other) => {
            return Err(Error::None("certificate"));
        }
        Some(Form::Pkcs12) => {
            return Err(Error::Form {
                form: PKCS_12,
                command: "openssl pkcs12 -in FILE -clcerts -nokeys -out certificate.pem \
                          (-cacerts in place of -clcerts for its CA)",
            });
        }
        Some(Form::Pkcs7) => {
            return Err(Error::Form {
                form: "PKCS #7",
                command: "openssl pkcs7 -inform DER -in FILE -print_certs -out certificates.pem",
            });
        }
        Some(Form::JavaKeystore) => {
            return Err(Error::Form {
                form: KEYSTORE,
                command: "keytool -exportcert -rfc -keystore FILE -alias NAME -file certificate.pem",
            });
        }
    }
    let mut certificates = Vec::new();
    for block in blocks(text)? {
        if block.is_certificate() {
            certificates.push(block.der.into());
        } else if block.may_hold_certificates() {
            let Block { line, label, .. } = block;
            return Err(Error::Unknown { line, label });
        }
    }
    if certificates.is_empty() {
        return Err(Error::None("certificate"));
    }
    Ok(certificates)
}

/// The private key of a file, the first if it has several.
///
/// # Errors
///
/// [`Error`].
pub fn key_of_file(path: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    key(&fs::read(path)?)
}

/// The private key of a text, the first if it has several: PKCS #8, PKCS #1 or SEC 1. Or one of these in DER.
///
/// # Errors
///
/// [`Error`].
pub fn key(text: &[u8]) -> Result<PrivateKeyDer<'static>, Error> {
    match der_form::form(text) {
        None => {}
        Some(Form::Pkcs8) => return Ok(PrivateKeyDer::Pkcs8(text.to_vec().into())),
        Some(Form::Pkcs1) => return Ok(PrivateKeyDer::Pkcs1(text.to_vec().into())),
        Some(Form::Sec1) => return Ok(PrivateKeyDer::Sec1(text.to_vec().into())),
        Some(Form::Certificate | Form::Pkcs7 | Form::Other) => {
            return Err(Error::None("private key"));
        }
        Some(Form::EncryptedKey) => {
            return Err(Error::Form {
                form: "a private key with a passphrase",
                command: "openssl pkcs8 -inform DER -in FILE -out key.pem",
            });
        }
        Some(Form::Pkcs12) => {
            return Err(Error::Form {
                form: PKCS_12,
                command: "openssl pkcs12 -in FILE -nocerts -nodes -out key.pem",
            });
        }
        Some(Form::JavaKeystore) => {
            return Err(Error::Form {
                form: KEYSTORE,
                command: "keytool -importkeystore -srckeystore FILE -destkeystore key.p12 \
                          -deststoretype PKCS12, then openssl pkcs12 -in key.p12 -nocerts -nodes -out key.pem",
            });
        }
    }
    let mut encrypted = None;
    for block in blocks(text)? {
        if block.label == "ENCRYPTED PRIVATE KEY" {
            encrypted.get_or_insert(block.line);
        }
        let kind = block.kind();
        if let Some(key) = kind.and_then(|kind| PrivateKeyDer::from_pem(kind, block.der)) {
            return Ok(key);
        }
    }
    Err(match encrypted {
        Some(line) => Error::Encrypted { line },
        None => Error::None("private key"),
    })
}

/// All blocks of a text, whatever they are.
///
/// # Errors
///
/// [`Error`]; a text without any block is none.
pub fn blocks(text: &[u8]) -> Result<Vec<Block>, Error> {
    let text = text::decode_lossy(text);
    let mut blocks = Vec::new();
    let mut at = 0;
    let mut lines = Lines::default();
    while let Some(begin) = marker(&text, at)? {
        at = begin.end;
        if begin.is_comment {
            continue;
        }
        let line = lines.of(&text, begin.start);
        let label = begin.label.to_owned();
        if !begin.opens {
            return Err(Error::End { line, label });
        }
        let end = marker(&text, at)?.filter(|end| !end.opens && end.label == begin.label);
        let Some(end) = end else {
            return Err(Error::Open { line, label });
        };
        let body = &text[at..end.start];
        at = end.end;
        let mut block = Block {
            label,
            line,
            der: Vec::new(),
        };
        if block.kind().is_some() || block.is_certificate() || block.label == "RSA PUBLIC KEY" {
            // The old form of a key with a passphrase has headers.
            if body.contains("Proc-Type:") {
                return Err(Error::Encrypted { line });
            }
            let body: String = body.split_whitespace().collect();
            match LENIENT.decode(body) {
                Ok(der) => block.der = der,
                Err(_) => {
                    let label = block.label;
                    return Err(Error::Base64 { line, label });
                }
            }
        }
        blocks.push(block);
    }
    Ok(blocks)
}

/// Certificates as a text that every library reads.
pub fn write_certificates<T: AsRef<[u8]>>(certificates: &[T]) -> String {
    let all = certificates.iter();
    all.map(|der| write("CERTIFICATE", der.as_ref())).collect()
}

/// A SubjectPublicKeyInfo as a text that every library reads.
pub fn write_public_key(der: &[u8]) -> String {
    write("PUBLIC KEY", der)
}

/// A private key as a text that every library reads.
pub fn write_key(key: &PrivateKeyDer<'_>) -> String {
    let label = match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    write(label, key.secret_der())
}

fn write(label: &str, der: &[u8]) -> String {
    let text = STANDARD.encode(der);
    let mut pem = format!("{BEGIN}{label}{DASHES}\n");
    let mut rest = &*text;
    while !rest.is_empty() {
        let (line, after) = rest.split_at(rest.len().min(COLUMNS));
        pem.push_str(line);
        pem.push('\n');
        rest = after;
    }
    pem + END + label + DASHES + "\n"
}

/// The beginning or the end of a block.
struct Marker<'a> {
    opens: bool,
    label: &'a str,
    start: usize,
    end: usize,
    /// It stands behind a `#`: whoever wrote it there has switched the block off.
    is_comment: bool,
}

/// The next one from `at` on.
fn marker(text: &str, at: usize) -> Result<Option<Marker<'_>>, Error> {
    let rest = &text[at..];
    let (begin, end) = (rest.find(BEGIN), rest.find(END));
    let opens = begin.is_some_and(|begin| end.is_none_or(|end| begin < end));
    let Some(start) = (if opens { begin } else { end }) else {
        return Ok(None);
    };
    let start = at + start;
    let from = start + if opens { BEGIN.len() } else { END.len() };
    let fits = |c: char| c.is_ascii_alphanumeric() || " #.".contains(c);
    let label = text[from..].split_once(DASHES).map(|(label, _)| label);
    let label = label.filter(|label| label.len() <= MAX_LABEL && label.chars().all(fits));
    let Some(label) = label else {
        let line = Lines::default().of(text, start);
        return Err(Error::Marker { line });
    };
    let line = text[..start].rfind(['\n', '\r']).map_or(0, |end| end + 1);
    Ok(Some(Marker {
        opens,
        label,
        start,
        end: from + label.len() + DASHES.len(),
        is_comment: text[line..start].trim_start().starts_with('#'),
    }))
}

/// Counts lines up to places that only go forward.
#[derive(Default)]
struct Lines {
    counted: usize,
    ends: usize,
}

impl Lines {
    fn of(&mut self, text: &str, at: usize) -> usize {
        self.ends += text[self.counted..at].matches('\n').count();
        self.counted = at;
        self.ends + 1
    }
}
