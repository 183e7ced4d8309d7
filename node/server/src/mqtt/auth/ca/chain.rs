//! Validates a client's certificate chain against the CAs of one issuer.
//!
//! A configured certificate is an intermediate if its signer is configured too, and otherwise a trust anchor. So a root's
//! CRL and constraints apply to an intermediate whether the client sends it or not.

use std::{cell::Cell, time::Duration};

use mainstay_core::state::catalog::{CaTrust, SerialHash};
use mainstay_files::x509::Fields;
use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert, KeyUsage, VerifiedPath};

use super::{refusal::CaRefusal, revocation::RevocationCheck, signed::SignedData};

/// Further certificates from a client are ignored: each costs an unauthenticated signature check.
const SENT_INTERMEDIATES: usize = 4;

/// A trusted certificate's DER and fields.
type Configured<'a> = (&'a [u8], Fields<'a>);

pub(super) struct ChainValidator<'a> {
    configured: Vec<Configured<'a>>,
    ignores_dates: bool,
    revocations: &'a RevocationCheck<'a>,
}

impl<'a> ChainValidator<'a> {
    pub(super) fn new(trust: &'a CaTrust, revocations: &'a RevocationCheck<'a>) -> Self {
        let configured = trust.certificates.iter();
        let configured = configured.filter_map(|der| Some((&der[..], Fields::of(der)?)));
        Self {
            configured: configured.collect(),
            ignores_dates: trust.ignores_dates,
            revocations,
        }
    }

    /// `chain` begins with the client's own certificate; `now` is in seconds since 1970. Returns the hashes of the CA
    /// certificates above it that a CRL could revoke.
    pub(super) fn validate(
        &self,
        chain: &[CertificateDer<'_>],
        now: i64,
    ) -> Result<Vec<SerialHash>, CaRefusal> {
        let chain = &chain[..chain.len().min(1 + SENT_INTERMEDIATES)];
        let (der, sent) = chain.split_first().ok_or(CaRefusal::Untrusted)?;
        let leaf = Fields::of(der).ok_or(CaRefusal::Untrusted)?;
        // webpki would report the dates or usage of a certificate that has nothing to do with this issuer.
        let mut all = chain.iter().filter_map(|one| Fields::of(one));
        if !all.any(|one| self.named(one.issuer).next().is_some()) {
            return Err(CaRefusal::Untrusted);
        }
        if leaf.is_version_1 {
            return self.validate_version_1(der, &leaf, now);
        }
        let time = if self.ignores_dates {
            leaf.not_before()
        } else {
            None
        };
        self.validate_path(der, sent, time.unwrap_or(now))
    }

    fn validate_path(
        &self,
        leaf: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        time: i64,
    ) -> Result<Vec<SerialHash>, CaRefusal> {
        let mut roots = Vec::new();
        let mut intermediates = self.usable(sent);
        for (der, fields) in &self.configured {
            let der = CertificateDer::from(*der);
            if self.parent(fields).is_none() {
                roots.push(der);
            } else if !intermediates.contains(&der) {
                intermediates.push(der);
            }
        }
        let anchors = roots.iter().map(webpki::anchor_from_trusted_cert);
        let anchors = anchors.collect::<Result<Vec<_>, _>>()?;
        let leaf = EndEntityCert::try_from(leaf)?;
        // Set by the last path that webpki tries, which is the one that it accepts.
        let signers = Cell::new(Vec::new());
        let not_revoked = |path: &VerifiedPath<'_>| {
            // A CA that was issued again for the same key is the same anchor.
            let roots = roots.iter().zip(&anchors);
            let roots = roots.filter(|(_, anchor)| *anchor == path.anchor());
            let found = self.unrevoked_signers(path, roots.map(|(der, _)| &der[..]));
            signers.set(found.ok_or(webpki::Error::CertRevoked)?);
            Ok(())
        };
        let verify_at = |time| {
            let path = leaf.verify_for_usage(
                ALL_VERIFICATION_ALGS,
                &anchors,
                &intermediates,
                time,
                KeyUsage::client_auth(),
                None,
                Some(&not_revoked),
            );
            path.map(|_| ())
        };
        let time = Duration::from_secs(u64::try_from(time).unwrap_or(0));
        let mut result = verify_at(UnixTime::since_unix_epoch(time));
        // A factory with a wrong clock dates certificates before their intermediates.
        for _ in 0..SENT_INTERMEDIATES {
            match result {
                Err(webpki::Error::CertNotValidYet { not_before, .. }) if self.ignores_dates => {
                    result = verify_at(not_before);
                }
                _ => break,
            }
        }
        result?;
        Ok(signers.take())
    }

    /// `None` if a certificate of the path is revoked, or every certificate of its anchor.
    fn unrevoked_signers<'c>(
        &self,
        path: &VerifiedPath<'_>,
        mut anchors: impl Iterator<Item = &'c [u8]>,
    ) -> Option<Vec<SerialHash>> {
        let check = |der: CertificateDer<'_>| self.revocations.check(&Fields::of(&der)?).ok();
        check(path.end_entity().der())?;
        let mut signers = anchors.find_map(|der| self.revocations.check_anchor(der).ok())?;
        for intermediate in path.intermediate_certificates() {
            signers.push(check(intermediate.der())?);
        }
        Some(signers)
    }

    /// One certificate per subject, and none with the name of a trust anchor. Otherwise a client could make webpki verify a
    /// signature for every order of them.
    fn usable<'c>(&self, sent: &'c [CertificateDer<'_>]) -> Vec<CertificateDer<'c>> {
        let (mut subjects, mut usable) = (Vec::new(), Vec::new());
        for der in sent {
            let Some(Fields { subject, .. }) = Fields::of(der) else {
                continue;
            };
            let is_anchor = self
                .named(subject)
                .any(|(_, ca)| self.parent(&ca).is_none());
            if !is_anchor && !subjects.contains(&subject) {
                subjects.push(subject);
                usable.push(CertificateDer::from(&der[..]));
            }
        }
        usable
    }

    /// webpki rejects version 1, which `openssl x509 -req` makes up to OpenSSL 3.1. It has no extensions to check.
    fn validate_version_1(
        &self,
        der: &[u8],
        leaf: &Fields<'a>,
        now: i64,
    ) -> Result<Vec<SerialHash>, CaRefusal> {
        let signed = SignedData::of(der).ok_or(CaRefusal::Untrusted)?;
        if !signed.has_supported_algorithm() {
            return Err(CaRefusal::Algorithm);
        }
        let mut refusal = match self.named(leaf.issuer).next() {
            Some(_) => CaRefusal::Untrusted,
            None => CaRefusal::Version1,
        };
        // A renewed CA has the same name and key as its predecessor.
        for ca in self
            .named(leaf.issuer)
            .filter(|(_, ca)| signed.is_signed_by(ca.key))
        {
            match self.check_ancestors(leaf, ca, now) {
                Ok(signers) => return Ok(signers),
                Err(other) => refusal = other,
            }
        }
        Err(refusal)
    }

    /// Configured certificates are trusted, so their signatures are not verified again.
    fn check_ancestors(
        &self,
        leaf: &Fields<'a>,
        ca: Configured<'a>,
        now: i64,
    ) -> Result<Vec<SerialHash>, CaRefusal> {
        // Cross-signed CAs form a cycle.
        let ancestors = std::iter::successors(Some(ca), |(_, one)| self.parent(one))
            .take(self.configured.len());
        let (mut signed, mut anchor, mut hashes) = (*leaf, ca.0, Vec::new());
        for (der, signer) in ancestors {
            if signer.has_name_constraints() {
                return Err(CaRefusal::Version1);
            }
            hashes.push(self.revocations.check(&signed)?);
            if !self.ignores_dates {
                check_dates(&signed, now)?;
            }
            (signed, anchor) = (signer, der);
        }
        let mut signers = self.revocations.check_anchor(anchor)?;
        // The first is that of the client's own certificate.
        signers.extend(hashes.into_iter().skip(1));
        Ok(signers)
    }

    fn named(&self, name: &[u8]) -> impl Iterator<Item = Configured<'a>> {
        let all = self.configured.iter().copied();
        all.filter(move |(_, one)| one.subject == name)
    }

    fn parent(&self, ca: &Fields<'_>) -> Option<Configured<'a>> {
        self.named(ca.issuer)
            .next()
            .filter(|_| ca.issuer != ca.subject)
    }
}

fn check_dates(certificate: &Fields<'_>, now: i64) -> Result<(), CaRefusal> {
    match certificate.not_before().zip(certificate.not_after()) {
        None => Err(webpki::Error::BadDerTime.into()),
        Some((first, _)) if now < first => Err(CaRefusal::NotYetValid),
        Some((_, last)) if now > last => Err(CaRefusal::Expired),
        Some(_) => Ok(()),
    }
}
