//! Validates a client's certificate chain against the CAs of one issuer.
//!
//! A configured certificate is an intermediate if its signer is configured too, and otherwise a trust anchor. So a root's
//! CRL and constraints apply to an intermediate whether the client sends it or not.

use std::time::Duration;

use mainstay_core::state::catalog::{CaTrust, SerialHash};
use mainstay_files::x509::Fields;
use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert, KeyUsage, VerifiedPath};

use super::{
    refusal::CaRefusal,
    signed::{SignedData, serial_hash},
};

/// Further certificates from a client are ignored: each costs an unauthenticated signature check.
const SENT_INTERMEDIATES: usize = 4;

pub(super) struct ChainValidator<'a> {
    configured: Vec<(&'a [u8], Fields<'a>)>,
    ignores_dates: bool,
    is_revoked: &'a dyn Fn(&SerialHash) -> bool,
}

impl<'a> ChainValidator<'a> {
    pub(super) fn new(trust: &'a CaTrust, is_revoked: &'a dyn Fn(&SerialHash) -> bool) -> Self {
        let configured = trust.certificates.iter();
        let configured = configured.filter_map(|der| Some((&der[..], Fields::of(der)?)));
        Self {
            configured: configured.collect(),
            ignores_dates: trust.ignores_dates,
            is_revoked,
        }
    }

    /// `chain` begins with the client's own certificate; `now` is in seconds since 1970.
    pub(super) fn validate(&self, chain: &[CertificateDer<'_>], now: i64) -> Result<(), CaRefusal> {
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
    ) -> Result<(), CaRefusal> {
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
        let not_revoked = |path: &VerifiedPath<'_>| {
            let above = path.intermediate_certificates().map(|one| one.der());
            let mut all = above.chain([path.end_entity().der()]);
            if all.any(|der| Fields::of(&der).is_none_or(|one| self.has_revoked(&one))) {
                return Err(webpki::Error::CertRevoked);
            }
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
        Ok(result?)
    }

    /// One certificate per subject, and none with the name of a trust anchor. Otherwise a client could make webpki verify a
    /// signature for every order of them.
    fn usable<'c>(&self, sent: &'c [CertificateDer<'_>]) -> Vec<CertificateDer<'c>> {
        let (mut subjects, mut usable) = (Vec::new(), Vec::new());
        for der in sent {
            let Some(Fields { subject, .. }) = Fields::of(der) else {
                continue;
            };
            let is_anchor = self.named(subject).any(|ca| self.parent(&ca).is_none());
            if !is_anchor && !subjects.contains(&subject) {
                subjects.push(subject);
                usable.push(CertificateDer::from(&der[..]));
            }
        }
        usable
    }

    /// webpki rejects version 1, which `openssl x509 -req` makes up to OpenSSL 3.1. It has no extensions to check.
    fn validate_version_1(&self, der: &[u8], leaf: &Fields<'a>, now: i64) -> Result<(), CaRefusal> {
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
            .filter(|ca| signed.is_signed_by(ca.key))
        {
            match self.check_ancestors(leaf, ca, now) {
                Ok(()) => return Ok(()),
                Err(other) => refusal = other,
            }
        }
        Err(refusal)
    }

    /// Configured certificates are trusted, so their signatures are not verified again.
    fn check_ancestors(
        &self,
        leaf: &Fields<'a>,
        ca: Fields<'a>,
        now: i64,
    ) -> Result<(), CaRefusal> {
        // Cross-signed CAs form a cycle.
        let ancestors =
            std::iter::successors(Some(ca), |one| self.parent(one)).take(self.configured.len());
        let mut signed = *leaf;
        for signer in ancestors {
            if signer.has_name_constraints() {
                return Err(CaRefusal::Version1);
            }
            if self.has_revoked(&signed) {
                return Err(CaRefusal::Revoked);
            }
            if !self.ignores_dates {
                check_dates(&signed, now)?;
            }
            signed = signer;
        }
        Ok(())
    }

    fn has_revoked(&self, certificate: &Fields<'_>) -> bool {
        (self.is_revoked)(&serial_hash(certificate.issuer, certificate.serial))
    }

    fn named(&self, name: &[u8]) -> impl Iterator<Item = Fields<'a>> {
        let all = self.configured.iter().map(|(_, fields)| *fields);
        all.filter(move |one| one.subject == name)
    }

    fn parent(&self, ca: &Fields<'_>) -> Option<Fields<'a>> {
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
