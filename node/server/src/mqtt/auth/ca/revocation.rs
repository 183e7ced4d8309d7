//! Whether certificates are revoked, by the CRLs of all issuers of one space.
//!
//! Path validation ends at a trust anchor. But an anchor may be an intermediate CA, which a CRL lists itself or through a CA
//! above it that another issuer trusts.

use std::{
    cell::{Cell, OnceCell},
    fmt,
};

use mainstay_core::{
    ids::SpaceId,
    state::catalog::{Catalog, SerialHash, Trust},
};
use mainstay_files::x509::Fields;

use super::{
    refusal::CaRefusal,
    signed::{SignedData, serial_hash},
};

/// How many CAs from an anchor upwards are checked. Cross-signed CAs form a cycle, and each step verifies a signature.
const ANCHOR_DEPTH: usize = 6;
/// Far more than a real hierarchy needs. Without a limit, many CAs with one name would take the thread for minutes.
const MAX_VERIFICATIONS: usize = 32;

pub struct RevocationCheck<'a> {
    is_revoked: Box<dyn Fn(&SerialHash) -> bool + 'a>,
    /// The CA certificates of all issuers.
    known: Vec<&'a [u8]>,
    /// Index and subject of those that are not roots, the unrevoked ones first. Most logins do not need them.
    intermediates: OnceCell<Vec<(usize, Vec<u8>)>>,
    verifications: Cell<usize>,
}

impl fmt::Debug for RevocationCheck<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RevocationCheck").finish_non_exhaustive()
    }
}

impl<'a> RevocationCheck<'a> {
    pub fn of_space(catalog: &'a Catalog, space: SpaceId) -> Self {
        let trusts = catalog
            .issuers(&space)
            .filter_map(|issuer| match &issuer.settings.trust {
                Trust::Ca(trust) => Some(trust),
                Trust::Jwt(_) | Trust::Service(_) => None,
            });
        let known = trusts.flat_map(|trust| &trust.certificates);
        Self::new(
            move |hash| catalog.is_revoked_in(&space, hash),
            known.map(|der| &der[..]).collect(),
        )
    }

    pub(super) fn new(is_revoked: impl Fn(&SerialHash) -> bool + 'a, known: Vec<&'a [u8]>) -> Self {
        Self {
            is_revoked: Box::new(is_revoked),
            known,
            intermediates: OnceCell::new(),
            verifications: Cell::new(0),
        }
    }

    /// Whether a trusted CA, or a known one above it, is revoked.
    pub fn refuses_ca(&self, der: &[u8]) -> bool {
        self.check_anchor(der).is_err()
    }

    /// Returns the hash by which a later CRL would revoke it.
    pub(super) fn check(&self, certificate: &Fields<'_>) -> Result<SerialHash, CaRefusal> {
        let hash = serial_hash(certificate.issuer, certificate.serial);
        if (self.is_revoked)(&hash) {
            return Err(CaRefusal::Revoked);
        }
        Ok(hash)
    }

    /// Returns the hashes of the anchor and of the known CAs above it. A root is left out: its own CRL cannot revoke it, and
    /// scripts often give it the same serial number as its first client.
    pub(super) fn check_anchor(&self, anchor: &[u8]) -> Result<Vec<SerialHash>, CaRefusal> {
        let (mut hashes, mut next) = (Vec::new(), Some(anchor));
        while let Some(der) = next.filter(|_| hashes.len() < ANCHOR_DEPTH)
            && let Some(ca) = Fields::of(der).filter(|ca| ca.issuer != ca.subject)
        {
            hashes.push(self.check(&ca)?);
            next = self.signer(der, &ca);
        }
        Ok(hashes)
    }

    /// The intermediate CA that signed a certificate. One that was issued again for the same key replaces a revoked one.
    fn signer(&self, der: &[u8], certificate: &Fields<'_>) -> Option<&'a [u8]> {
        let signed = SignedData::of(der)?;
        let intermediates = self.intermediates.get_or_init(|| {
            let known = self.known.iter().enumerate();
            let known = known.filter_map(|(index, der)| Some((index, Fields::of(der)?)));
            let mut found: Vec<_> = known.filter(|(_, ca)| ca.issuer != ca.subject).collect();
            found.sort_by_cached_key(|(_, ca)| self.check(ca).is_err());
            found
                .iter()
                .map(|(index, ca)| (*index, ca.subject.to_vec()))
                .collect()
        });
        let named = intermediates
            .iter()
            .filter(|(_, subject)| subject == certificate.issuer);
        let named = named.map(|(index, _)| self.known[*index]);
        named
            .take(MAX_VERIFICATIONS - self.verifications.get())
            .find(|der| {
                self.verifications.update(|count| count + 1);
                Fields::of(der).is_some_and(|ca| signed.is_signed_by(ca.key))
            })
    }
}
