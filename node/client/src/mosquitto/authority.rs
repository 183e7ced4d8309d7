//! The CAs and CRLs of a listener that takes user names from client certificates.

use std::{fs, path::PathBuf};

use mainstay_files::{
    der::{INTEGER, Reader, SEQUENCE},
    pem,
    x509::Fields,
};
use mainstay_proto::mainstay::v1::CertificateTrust;
use rustls::pki_types::{CertificateDer, UnixTime};

use super::{
    config::{Listener, list},
    paths::cannot_read,
    source::Setting,
};

#[derive(Debug, PartialEq)]
pub(super) struct Authority {
    pub(super) trust: CertificateTrust,
    /// DER.
    pub(super) crls: Vec<Vec<u8>>,
}

impl Authority {
    /// `None` for a listener that does not request certificates. An error begins with its file and line.
    pub(super) fn read(listener: &Listener) -> Result<Option<Self>, String> {
        let place = match (&listener.require_certificate, &listener.use_identity) {
            (None, None) => return Ok(None),
            (Some(place), Some(_)) => place,
            (Some(place), None) => {
                return Err(format!(
                    "{place}: require_certificate has no equivalent without use_identity_as_username: \
                     a client logs in with a certificate or a password, not with both"
                ));
            }
            (None, Some(place)) => {
                return Err(format!(
                    "{place}: use_identity_as_username needs require_certificate true"
                ));
            }
        };
        if listener.socket.certificate().is_none() {
            return Err(format!(
                "{place}: require_certificate needs certfile and keyfile; a listener without TLS would accept passwords"
            ));
        }
        let mut certificates = Vec::new();
        for Setting { value, place } in ca_files(listener)? {
            let found = pem::certificates_of_file(&value);
            certificates
                .extend(found.map_err(|error| format!("{place}: {}", cannot_read(&value, error)))?);
        }
        if certificates.is_empty() {
            return Err(format!(
                "{place}: require_certificate needs a cafile, or a capath prepared by `openssl rehash`"
            ));
        }
        let crls = listener
            .crlfile
            .as_ref()
            .map(|file| read_crls(file, &certificates))
            .transpose()?
            .unwrap_or_default();
        if !crls.is_empty() {
            keep_those_with_crls(&mut certificates, &crls, listener.ignores_dates)
                .map_err(|problem| format!("{place}: {problem}"))?;
        }
        let trust = CertificateTrust {
            certificates: pem::write_certificates(&certificates),
            ignore_dates: listener.ignores_dates,
        };
        Ok(Some(Self { trust, crls }))
    }
}

/// With CRLs, OpenSSL refuses a client whose issuer has none. So a root without one must not admit the clients of its other CAs.
///
/// # Errors
/// Without the root, a check would be lost: its name constraints, or the dates of a CA that becomes the trust anchor.
fn keep_those_with_crls(
    certificates: &mut Vec<CertificateDer<'static>>,
    crls: &[Vec<u8>],
    ignores_dates: bool,
) -> Result<(), String> {
    let has_crl = |name: &[u8]| crls.iter().any(|crl| crl_issuer(crl) == Some(name));
    let now = UnixTime::now().as_secs().cast_signed();
    for (index, der) in certificates.iter().enumerate() {
        let problem = match Fields::of(der) {
            Some(ca) if !has_crl(ca.subject) && ca.has_name_constraints() => {
                "has name constraints, but no CRL; add its CRL"
            }
            Some(ca)
                if !ignores_dates
                    && !has_crl(ca.issuer)
                    && ca.not_after().is_some_and(|end| end < now) =>
            {
                "has expired, so Mosquitto refuses all its clients; remove it and its CRL"
            }
            _ => continue,
        };
        return Err(format!("CA certificate {} {problem}", index + 1));
    }
    certificates.retain(|der| Fields::of(der).is_some_and(|ca| has_crl(ca.subject)));
    Ok(())
}

fn ca_files(listener: &Listener) -> Result<Vec<Setting<PathBuf>>, String> {
    let mut files = Vec::from_iter(listener.cafile.clone());
    if let Some(Setting { value, place }) = &listener.capath {
        let mut paths =
            list(value).map_err(|error| format!("{place}: {}", cannot_read(value, error)))?;
        // OpenSSL trusts only the files named HASH.N.
        paths.retain(|path| {
            let name = path
                .file_name()
                .and_then(|name| name.to_str()?.split_once('.'));
            name.is_some_and(|(hash, number)| {
                hash.len() == 8
                    && u32::from_str_radix(hash, 16).is_ok()
                    && number.parse::<u32>().is_ok()
            })
        });
        paths.sort();
        files.extend(paths.into_iter().map(|value| Setting {
            value,
            place: place.clone(),
        }));
    }
    Ok(files)
}

fn read_crls(
    Setting { value, place }: &Setting<PathBuf>,
    cas: &[CertificateDer<'_>],
) -> Result<Vec<Vec<u8>>, String> {
    let failed = |reason: String| format!("{place}: {}", cannot_read(value, reason));
    let bytes = fs::read(value).map_err(|error| failed(error.to_string()))?;
    let blocks = pem::blocks(&bytes).map_err(|error| failed(error.to_string()))?;
    let crls = blocks.into_iter().filter(|block| block.label == "X509 CRL");
    let cas: Vec<_> = cas.iter().filter_map(|der| Fields::of(der)).collect();
    let subjects: Vec<_> = cas.iter().map(|ca| ca.subject).collect();
    // The server verifies the signature.
    let check = |block: pem::Block| {
        if crl_issuer(&block.der).is_some_and(|issuer| subjects.contains(&issuer)) {
            return Ok(block.der);
        }
        Err(format!(
            "{}:{}: expected a CRL of a CA in cafile or capath",
            value.display(),
            block.line
        ))
    };
    let crls = crls.map(check).collect::<Result<Vec<_>, _>>()?;
    if crls.is_empty() {
        return Err(failed("expected a CRL in PEM format".to_owned()));
    }
    // A root that signs another of these CAs needs no CRL: OpenSSL checks only that of the client certificate's issuer.
    let is_covered = |subject: &&[u8]| {
        crls.iter().any(|crl| crl_issuer(crl) == Some(*subject))
            || cas
                .iter()
                .any(|ca| ca.issuer == *subject && ca.subject != *subject)
    };
    if let Some(index) = subjects.iter().position(|subject| !is_covered(subject)) {
        return Err(format!(
            "{place}: crlfile has no CRL of CA certificate {}, so Mosquitto refuses all its clients; add the CRL, or remove the CA",
            index + 1
        ));
    }
    Ok(crls)
}

/// The name in its `issuer` field (RFC 5280, section 5.1).
fn crl_issuer(der: &[u8]) -> Option<&[u8]> {
    let mut fields = Reader(Reader(Reader(der).body(SEQUENCE)?).body(SEQUENCE)?);
    let (_version, _algorithm) = (fields.optional(INTEGER), fields.body(SEQUENCE)?);
    Some(fields.optional(SEQUENCE)?.whole)
}
