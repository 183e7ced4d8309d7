//! Reads certificate revocation lists (RFC 5280, section 5) and verifies their signatures.
//!
//! webpki's reader is not used: it rejects version 1, which `openssl ca -gencrl` makes without a `crlnumber` file.

use mainstay_core::{
    state::catalog::{CaTrust, SerialHash},
    time::WallTime,
};
use mainstay_files::{
    der::{INTEGER, Reader, SEQUENCE},
    pem,
    x509::{self, Fields},
};

use super::{
    field::common_name,
    signed::{SignedData, serial_hash},
};

/// Entry extensions, by the last arc of 2.5.29.
const REASON_CODE: u8 = 21;
const CERTIFICATE_ISSUER: u8 = 29;
/// The reason with which a delta CRL lists a certificate that is valid again.
const REMOVE_FROM_CRL: &[u8] = &[0x0a, 1, 8];

/// The contents of a file with one or more CRLs.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Revocations {
    pub serials: Vec<SerialHash>,
    /// The earliest of the file.
    pub next_update: Option<WallTime>,
}

#[derive(Debug, thiserror::Error)]
pub enum InvalidCrl {
    #[error("malformed PEM: {0}")]
    Pem(pem::Error),
    #[error("not a CRL; expected PEM with X509 CRL blocks, or DER")]
    NoCrl,
    #[error("malformed or truncated; expected a CRL as PEM or DER")]
    Malformed,
    #[error(
        "the CRL is from the CA {0}, which is not one of the issuer's certificates; add it with `mainstay issuer set`"
    )]
    UnknownCa(String),
    #[error("the CRL's signature was not made by the key of the issuer's CA {0}")]
    Signature(String),
    #[error("the CRL has an unsupported signature algorithm, such as SHA-1; sign it with SHA-256")]
    Algorithm,
    #[error("indirect CRLs, which list the certificates of other CAs, are not supported")]
    Indirect,
}

impl Revocations {
    /// Dates are not checked: a stale CRL still says what is revoked.
    ///
    /// # Errors
    ///
    /// If any CRL in the file is malformed or not signed by one of the CAs.
    pub fn read(file: &[u8], trust: &CaTrust) -> Result<Self, InvalidCrl> {
        let mut all = Self::default();
        // Text may begin with this byte too, "0", but not continue with a long length or a nested sequence.
        if let [SEQUENCE, 0x81..=0x84, ..] | [SEQUENCE, _, SEQUENCE, ..] = file {
            let mut lists = Reader(file);
            while !lists.0.is_empty() {
                all.add(lists.element().ok_or(InvalidCrl::Malformed)?.whole, trust)?;
            }
            return Ok(all);
        }
        let mut blocks = pem::blocks(file).map_err(InvalidCrl::Pem)?;
        blocks.retain(|block| block.label.ends_with("CRL"));
        if blocks.is_empty() {
            return Err(InvalidCrl::NoCrl);
        }
        for block in blocks {
            all.add(&block.der, trust)?;
        }
        Ok(all)
    }

    fn add(&mut self, der: &[u8], trust: &CaTrust) -> Result<(), InvalidCrl> {
        let crl = Crl::of(der).ok_or(InvalidCrl::Malformed)?;
        crl.verify(trust)?;
        let mut entries = Reader(crl.entries);
        while !entries.0.is_empty() {
            let (serial, extensions) = entry(&mut entries).ok_or(InvalidCrl::Malformed)?;
            if x509::extension(extensions, CERTIFICATE_ISSUER).is_some() {
                return Err(InvalidCrl::Indirect);
            }
            if x509::extension(extensions, REASON_CODE) != Some(REMOVE_FROM_CRL) {
                self.serials.push(serial_hash(crl.issuer, serial));
            }
        }
        self.next_update = self.next_update.into_iter().chain(crl.next_update).min();
        Ok(())
    }
}

struct Crl<'a> {
    signed: SignedData<'a>,
    issuer: &'a [u8],
    next_update: Option<WallTime>,
    entries: &'a [u8],
}

impl<'a> Crl<'a> {
    fn of(der: &'a [u8]) -> Option<Self> {
        let signed = SignedData::of(der)?;
        let mut fields = Reader(signed.content.body);
        let (_version, _algorithm) = (fields.optional(INTEGER), fields.body(SEQUENCE)?);
        let issuer = fields.optional(SEQUENCE)?.whole;
        let _this_update = x509::time(fields.element()?)?;
        let next_update = fields
            .optional(x509::UTC_TIME)
            .or_else(|| fields.optional(x509::GENERALIZED_TIME));
        let next_update = next_update.and_then(x509::time);
        let entries = fields.optional(SEQUENCE).map(|list| list.body);
        let _extensions = fields.optional(0xa0);
        fields.0.is_empty().then(|| Self {
            signed,
            issuer,
            next_update: next_update.map(|seconds| WallTime(seconds.saturating_mul(1_000_000_000))),
            entries: entries.unwrap_or_default(),
        })
    }

    fn verify(&self, trust: &CaTrust) -> Result<(), InvalidCrl> {
        let cas = trust.certificates.iter().filter_map(|der| Fields::of(der));
        let mut cas = cas.filter(|ca| ca.subject == self.issuer).peekable();
        if cas.peek().is_none() {
            return Err(InvalidCrl::UnknownCa(common_name(self.issuer)));
        }
        if !self.signed.has_supported_algorithm() {
            return Err(InvalidCrl::Algorithm);
        }
        if !cas.any(|ca| self.signed.is_signed_by(ca.key)) {
            return Err(InvalidCrl::Signature(common_name(self.issuer)));
        }
        Ok(())
    }
}

/// The serial number and the extensions of the next entry.
fn entry<'a>(entries: &mut Reader<'a>) -> Option<(&'a [u8], &'a [u8])> {
    let mut fields = Reader(entries.body(SEQUENCE)?);
    let (serial, _revoked_at) = (fields.body(INTEGER)?, fields.element()?);
    Some((serial, fields.body(SEQUENCE).unwrap_or_default()))
}
