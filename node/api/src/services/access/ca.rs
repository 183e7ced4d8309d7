//! The parts of the access service that concern CAs: their certificates, and revocation.

use std::{collections::BTreeSet, ops::Bound};

use mainstay_core::{
    ids::SpaceId,
    limits::ISSUER_REVOCATIONS,
    state::{
        catalog::{AccessEdit, CaTrust, Catalog, Change, Edit, Issuer, SerialHash, Trust},
        replica::{Outcome, Replica},
    },
};
use mainstay_files::{ca_limits, pem};
use mainstay_proto::{
    mainstay::v1::{
        CertificateTrust, ListRevokedCertificatesRequest, ListRevokedCertificatesResponse,
        RevokeCertificatesRequest,
    },
    yandex::cloud::operation::Operation,
};
use tonic::Status;

use super::lookup;
use crate::{
    context::{
        api_context::{ApiContext, PlannedChange},
        authenticated_request::AuthenticatedRequest,
        paging::{self, PageRequest},
        repeated_request::Comparison,
        to_proto,
    },
    identity::rights::Action,
    mqtt::auth::ca::{self, CertificateField, RevocationCheck, Revocations},
};

pub(super) const DEFAULT_LOGIN_FIELD: &str = "cn";
/// 50 KB, which keeps an edit within one batch of the log.
pub(crate) const SERIALS_PER_EDIT: usize = 5_000;
const HASH_DIGITS: usize = 2 * size_of::<SerialHash>();

pub(super) fn check_field(field: &str) -> Result<(), String> {
    field
        .parse::<CertificateField>()
        .map(|_| ())
        .map_err(|why| why.to_string())
}

pub(super) fn trust(requested: &CertificateTrust) -> Result<CaTrust, Status> {
    let certificates = ca::read_trusted(&requested.certificates)
        .map_err(|why| Status::invalid_argument(format!("ca.certificates: {why}")))?;
    Ok(CaTrust {
        certificates,
        ignores_dates: requested.ignore_dates,
    })
}

pub(super) fn message(stored: &CaTrust) -> CertificateTrust {
    CertificateTrust {
        certificates: pem::write_certificates(&stored.certificates),
        ignore_dates: stored.ignores_dates,
    }
}

pub(super) fn warnings(catalog: &Catalog, space: SpaceId, trust: &CaTrust) -> Vec<String> {
    let revocations = RevocationCheck::of_space(catalog, space);
    let revoked = (1..)
        .zip(&trust.certificates)
        .filter(|(_, der)| revocations.refuses_ca(der));
    let mut warnings = ca_limits::warnings(&trust.certificates);
    warnings.extend(revoked.map(|(number, _)| {
        format!("CA certificate {number} or a CA above it is revoked: every certificate below it is refused")
    }));
    warnings
}

/// A large CRL takes several edits, of which the last has the operation. After a failure the request can be repeated.
pub(super) async fn revoke(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &RevokeCertificatesRequest,
) -> Result<Operation, Status> {
    caller.check_precondition()?;
    let state = context.cluster().read().await?;
    let (space, folder, issuer) = lookup::issuer(
        caller,
        &state,
        Action::Change,
        &request.space_id,
        &request.name,
    )?;
    let Revocations {
        serials,
        next_update,
    } = requested(issuer, request).await?;
    let added = additions(&state, space, issuer, serials)?;
    let edit = |serials: &[SerialHash], next_update| {
        Edit::Access(Box::new(AccessEdit::Revoke {
            space,
            issuer: issuer.id,
            serials: serials.to_vec(),
            next_update,
        }))
    };
    let (leading, last) = added.split_at(added.len().saturating_sub(SERIALS_PER_EDIT));
    // A request with a used idempotency key must change nothing.
    if caller.kept(&state, Some(&request.space_id))?.is_none() {
        for serials in leading.chunks(SERIALS_PER_EDIT) {
            let change = Change {
                at: context.cluster().now(),
                edit: edit(serials, None),
                operation: None,
            };
            if let Outcome::Refused(refusal) = context.cluster().propose(change).await? {
                return Err(Status::aborted(format!(
                    "the CRL was applied only in part: {refusal}; try again"
                )));
            }
        }
    }
    let operation = context.write(
        caller,
        Some(&request.space_id),
        |state, _| {
            let is_revoked = |hash| state.catalog().is_revoked(&space, &issuer.id, hash);
            Ok(Comparison::of("crl", added.iter().all(is_revoked)))
        },
        |_| {
            let change = PlannedChange {
                edit: edit(last, next_update),
                part: issuer.name.to_string(),
                response: to_proto::empty(),
            };
            Ok((space.id(), folder.clone(), change))
        },
    );
    let operation = operation.await?;
    if let Some(due) = next_update.filter(|due| *due < context.cluster().now()) {
        tracing::warn!(
            space = %space.id(),
            issuer = &*issuer.name,
            next_update = due.rfc3339(),
            "the CRL is stale; it is applied, and other certificates can still log in"
        );
    }
    Ok(operation)
}

pub(super) fn list_revoked(
    caller: &AuthenticatedRequest,
    state: &Replica,
    request: &ListRevokedCertificatesRequest,
) -> Result<ListRevokedCertificatesResponse, Status> {
    let (space, _, issuer) = lookup::issuer(
        caller,
        state,
        Action::Read,
        &request.space_id,
        &request.name,
    )?;
    let revoked = state.catalog().revoked(&space, &issuer.id);
    let page = PageRequest {
        list: "revoked certificates",
        of: issuer.id.as_str(),
        size: request.page_size,
        token: &request.page_token,
    };
    let (hashes, next_page_token) = page.read(
        |place| {
            place
                .try_into()
                .map(SerialHash)
                .map_err(|_| paging::invalid_token())
        },
        |after: Option<SerialHash>| {
            let range = (
                after.map_or(Bound::Unbounded, Bound::Excluded),
                Bound::Unbounded,
            );
            revoked
                .into_iter()
                .flat_map(move |all| all.range::<_, SerialHash>(range))
                .copied()
        },
        |last| last.0.to_vec(),
        |_| HASH_DIGITS,
    )?;
    Ok(ListRevokedCertificatesResponse {
        serial_hashes: hashes.iter().map(hex).collect(),
        next_page_token,
    })
}

async fn requested(
    issuer: &Issuer,
    request: &RevokeCertificatesRequest,
) -> Result<Revocations, Status> {
    let Trust::Ca(trust) = &issuer.settings.trust else {
        return Err(Status::failed_precondition(
            "name: this issuer verifies JWTs; only certificates can be revoked",
        ));
    };
    if request.crl.is_empty() == request.serial_hashes.is_empty() {
        return Err(Status::invalid_argument(
            "crl: expected either a CRL or serial_hashes",
        ));
    }
    if request.crl.is_empty() {
        let serials = request.serial_hashes.iter().enumerate().map(|(at, text)| {
            let expected =
                || format!("serial_hashes[{at}]: expected {HASH_DIGITS} hexadecimal digits");
            from_hex(text).ok_or_else(|| Status::invalid_argument(expected()))
        });
        return Ok(Revocations {
            serials: serials.collect::<Result<_, _>>()?,
            next_update: None,
        });
    }
    let (file, trust) = (request.crl.to_vec(), trust.clone());
    tokio::task::spawn_blocking(move || Revocations::read(&file, &trust))
        .await
        .map_err(|_| Status::internal("reading the CRL failed"))?
        .map_err(|why| Status::invalid_argument(format!("crl: {why}")))
}

/// Each CRL repeats its predecessor, so only the new serial numbers go to the log.
pub(crate) fn additions(
    state: &Replica,
    space: SpaceId,
    issuer: &Issuer,
    serials: Vec<SerialHash>,
) -> Result<Vec<SerialHash>, Status> {
    let revoked = state.catalog().revoked(&space, &issuer.id);
    let is_new = |hash: &SerialHash| revoked.is_none_or(|all| !all.contains(hash));
    let added: BTreeSet<_> = serials.into_iter().filter(is_new).collect();
    let total = revoked.map_or(0, |all| all.len()) + added.len();
    if total > ISSUER_REVOCATIONS {
        return Err(Status::failed_precondition(format!(
            "crl: the issuer would have {total} revoked certificates; the limit is {ISSUER_REVOCATIONS}"
        )));
    }
    Ok(added.into_iter().collect())
}

fn hex(hash: &SerialHash) -> String {
    hash.0.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(text: &str) -> Option<SerialHash> {
    if text.len() != HASH_DIGITS || !text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    let number = u128::from_str_radix(text, 16).ok()?;
    number.to_be_bytes().last_chunk().copied().map(SerialHash)
}
