//! Reads the certificates that callers add, and gives them back as they were written.

use std::sync::Arc;

use mainstay_core::{
    ids::ResourceId,
    state::catalog::{Certificate, CertificateText},
};
use mainstay_files::pem;
use mainstay_proto::key_proof;
use tonic::{Status, metadata::MetadataMap};

use crate::{
    context::api_context::ApiContext,
    mqtt::auth::new_certificate::{self, InvalidCertificate},
    runtime::tls::proves_key,
};

/// A certificate that a request adds.
#[derive(Clone, Debug)]
pub(super) struct NewCertificate {
    pub(super) certificate: Certificate,
    /// Nothing where it can be made of the certificate, or the cluster cannot store it yet.
    pub(super) text: Option<CertificateText>,
}

/// A certificate as PEM: as its owner wrote it, if that is stored.
pub(super) fn pem_of(certificate: &Certificate, stored: Option<&Arc<str>>) -> String {
    stored.map_or_else(
        || pem::write_certificates(&[&certificate.der]),
        ToString::to_string,
    )
}

/// Reads a certificate, which must be able to log in.
fn read(context: &ApiContext, text: &str) -> Result<NewCertificate, Status> {
    let checked = new_certificate::check(text.as_bytes()).map_err(|why| unfit(&why))?;
    let text = checked.stored_text(text);
    Ok(NewCertificate {
        certificate: checked.into_stored(context.cluster().now()),
        text: text.filter(|_| context.stores_certificate_texts()),
    })
}

/// As the API shows it.
pub(super) fn fingerprint_of(text: &str) -> Result<String, Status> {
    let checked = new_certificate::check(text.as_bytes()).map_err(|why| unfit(&why))?;
    Ok(checked.shown.to_string())
}

fn unfit(why: &InvalidCertificate) -> Status {
    Status::invalid_argument(format!("certificate_data: {why}"))
}

/// As [`read`], for a resource that is being created: nobody can have signed its ID yet.
pub(super) fn read_first(context: &ApiContext, text: &str) -> Result<NewCertificate, Status> {
    if context.options().requires_key_proof {
        return Err(Status::failed_precondition(
            "certificates: this server requires proof of possession of the key (api.require_key_proof); create the \
             resource first, then add the certificate with the proof: mainstay iot … certificate add --key-file FILE",
        ));
    }
    read(context, text)
}

/// As [`read`], for a resource that exists. The request must prove that the caller has the key, if the
/// server asks for it; a proof that is given is checked in any case.
pub(super) fn read_proven(
    context: &ApiContext,
    metadata: &MetadataMap,
    owner: ResourceId,
    text: &str,
) -> Result<NewCertificate, Status> {
    let new = read(context, text)?;
    let Some(proof) = metadata.get_bin(key_proof::HEADER) else {
        if !context.options().requires_key_proof {
            return Ok(new);
        }
        return Err(Status::failed_precondition(format!(
            "certificate_data: this server requires proof of possession of the key (api.require_key_proof): the header \
             {} with a signature in base64, which mainstay iot … certificate add --key-file FILE sends",
            key_proof::HEADER,
        )));
    };
    let signature = proof
        .to_bytes()
        .map_err(|_| Status::invalid_argument(format!("{}: not base64", key_proof::HEADER)))?;
    // The ID is signed too, so that nobody can use the proof for a resource of their own.
    let message = key_proof::message(owner.as_str());
    let is_proven = proves_key(&new.certificate.der, message.as_bytes(), &signature)
        .map_err(|unfit| Status::invalid_argument(format!("certificate_data: {unfit}")))?;
    if !is_proven {
        return Err(Status::invalid_argument(format!(
            "{}: not a signature of {message:?} by the key of the certificate",
            key_proof::HEADER,
        )));
    }
    Ok(new)
}
