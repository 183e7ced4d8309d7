//! From a certificate chain to the issuer, login name and attributes of its holder.

use std::sync::Arc;

use mainstay_core::{
    ids::SpaceId,
    state::catalog::{Catalog, Issuer, SerialHash, Trust},
    time::WallTime,
};
use mainstay_files::x509::Fields;
use rustls::pki_types::CertificateDer;

use super::{
    chain::ChainValidator, field, refusal::CaRefusal, revocation::RevocationCheck,
    signed::serial_hash,
};
use crate::mqtt::auth::issued::{IssuedLogin, Proof};

/// `chain` begins with the client's certificate, whose key the handshake must have proven.
///
/// If several issuers accept the chain, the first by name decides; the revocations of all issuers of the space apply.
///
/// # Errors
///
/// [`CaRefusal`].
pub(crate) fn verify(
    catalog: &Catalog,
    space: &SpaceId,
    chain: &[CertificateDer<'_>],
    now: WallTime,
) -> Result<IssuedLogin, CaRefusal> {
    let revocations = RevocationCheck::of_space(catalog, *space);
    let (mut accepting, mut signers) = (Vec::new(), Vec::new());
    let mut refusal = CaRefusal::Untrusted;
    for issuer in catalog.issuers(space) {
        let Trust::Ca(trust) = &issuer.settings.trust else {
            continue;
        };
        match ChainValidator::new(trust, &revocations)
            .validate(chain, now.0.div_euclid(1_000_000_000))
        {
            Ok(above) => {
                accepting.push(issuer);
                signers.extend(above);
            }
            Err(CaRefusal::Revoked) => return Err(CaRefusal::Revoked),
            Err(CaRefusal::Untrusted) => {}
            Err(other) => refusal = other,
        }
    }
    let issuer = accepting.into_iter().min_by(|a, b| a.name.cmp(&b.name));
    let leaf = chain.first().and_then(|der| Fields::of(der));
    let (issuer, leaf) = issuer.zip(leaf).ok_or(refusal)?;
    signers.sort_unstable();
    signers.dedup();
    identify(issuer, &leaf, signers)
}

fn identify(
    issuer: &Arc<Issuer>,
    leaf: &Fields<'_>,
    signers: Vec<SerialHash>,
) -> Result<IssuedLogin, CaRefusal> {
    let attributes = issuer.settings.attribute_fields.iter();
    let attributes =
        attributes.map(|(name, from)| Ok((name.clone(), Arc::from(field::value(leaf, from)?))));
    Ok(IssuedLogin {
        issuer: issuer.clone(),
        login: field::value(leaf, &issuer.settings.login_field)?,
        attributes: attributes.collect::<Result<_, CaRefusal>>()?,
        proof: Proof::Certificate(serial_hash(leaf.issuer, leaf.serial)),
        signers,
        grant: None,
        password: None,
    })
}
