//! Certificates and passwords of a resource of any kind. How many there may be is checked where the change is applied.

use mainstay_core::state::{
    catalog::{Catalog, Certificate, Edit, Operation as Kept, Resource},
    replica::Replica,
};
use mainstay_proto::yandex::cloud::operation::Operation;
use prost::Name;
use tonic::{Request, Status};

use crate::{
    context::{
        api_context::{FoundResource, PlannedChange},
        change_method::part_of,
        repeated_request::Comparison,
        to_proto::{self, quoted},
    },
    identity::rights::Action,
    services::resources::{
        certificate::{NewCertificate, fingerprint_of, pem_of, read_proven},
        public_resource::PublicResource,
        service::{Answer, ResourceService},
    },
};

impl<R: PublicResource> ResourceService<R> {
    pub(super) async fn certificates<T: Name>(
        &self,
        request: &Request<T>,
        owner: &str,
    ) -> Result<Vec<R::Certificate>, Status> {
        let FoundResource { state, resource } = self.find(request, owner).await?;
        let certificates = resource.certificates.iter().map(|certificate| {
            let text = state.catalog().certificate_text(&certificate.fingerprint);
            R::certificate(resource.id, certificate, pem_of(certificate, text))
        });
        Ok(certificates.collect())
    }

    /// `text` is PEM.
    pub(super) async fn add_certificate_to<T: Name>(
        &self,
        request: &Request<T>,
        owner: &str,
        text: &str,
    ) -> Answer<Operation> {
        let compare = |_: &_, kept: &_| {
            let is_same = part_of(kept) == fingerprint_of(text)?;
            Ok(Comparison::of("certificate", is_same))
        };
        self.change(request, owner, compare, |_, owner| {
            // Here, so that a caller without the right neither makes this node parse nor learns what it accepts.
            let NewCertificate { certificate, text } =
                read_proven(&self.context, request.metadata(), owner.id, text)?;
            let pem = pem_of(&certificate, text.as_ref().map(|stored| &stored.text));
            Ok(PlannedChange {
                part: certificate.shown.to_string(),
                response: to_proto::any(&R::certificate(owner.id, &certificate, pem)),
                edit: Edit::AddCertificate {
                    owner: owner.id,
                    certificate,
                }
                .with_texts(text.into_iter().collect()),
            })
        })
        .await
    }

    pub(super) async fn delete_certificate_of<T: Name>(
        &self,
        request: &Request<T>,
        owner: &str,
        fingerprint: &str,
    ) -> Answer<Operation> {
        let compare = |_: &_, kept: &_| {
            let is_same = part_of(kept).eq_ignore_ascii_case(fingerprint);
            Ok(Comparison::of("fingerprint", is_same))
        };
        self.change(request, owner, compare, |_, owner| {
            let mut certificates = owner.certificates.iter();
            let is_meant = |certificate: &&Certificate| {
                let shown = certificate.shown.to_string();
                shown.eq_ignore_ascii_case(fingerprint)
            };
            let certificate = certificates.find(is_meant).ok_or_else(|| {
                let (owner, fingerprint) = (owner.id, quoted(fingerprint));
                Status::not_found(format!(
                    "fingerprint: {owner} has no certificate with the fingerprint {fingerprint}"
                ))
            })?;
            Ok(PlannedChange {
                edit: Edit::RemoveCertificate {
                    owner: owner.id,
                    fingerprint: certificate.fingerprint,
                },
                part: fingerprint.to_owned(),
                response: to_proto::empty(),
            })
        })
        .await
    }

    pub(super) async fn passwords<T: Name>(
        &self,
        request: &Request<T>,
        owner: &str,
    ) -> Result<Vec<R::Password>, Status> {
        let owner = self.find(request, owner).await?.resource;
        let passwords = owner.passwords.iter();
        Ok(passwords
            .map(|password| R::password(owner.id, password))
            .collect())
    }

    pub(super) async fn add_password_to<T: Name>(
        &self,
        request: &Request<T>,
        owner: &str,
        text: &str,
    ) -> Answer<Operation> {
        let caller = self.context.authenticate(request).await?;
        let added = async {
            // First, so that a caller without the right does not make this node hash.
            let found = self.context.find(&caller, Action::Change, R::KIND, owner);
            found.await?;
            let compare = |state: &Replica, kept: &Kept| {
                let (id, owner) = (part_of(kept), state.catalog().get(&kept.resource));
                let mut stored = owner.into_iter().flat_map(|owner| &owner.passwords);
                let stored = stored.find(|stored| stored.id.as_str() == id);
                Ok(stored.map_or(Comparison::Same, |stored| {
                    Comparison::ByPassword(vec![text.as_bytes()], vec![stored.clone()])
                }))
            };
            let password = self.context.hash(text).await?;
            let plan = |_: &Catalog, owner: &Resource| {
                Ok(PlannedChange {
                    edit: Edit::AddPassword {
                        owner: owner.id,
                        password: password.clone(),
                    },
                    part: password.id.to_string(),
                    response: to_proto::any(&R::password(owner.id, &password)),
                })
            };
            let changed = self.context.change(&caller, R::KIND, owner, compare, plan);
            changed.await
        };
        caller.answer(added.await)
    }

    pub(super) async fn delete_password_of<T: Name>(
        &self,
        request: &Request<T>,
        owner: &str,
        id: &str,
    ) -> Answer<Operation> {
        let compare = |_: &_, kept: &_| Ok(Comparison::of("password_id", part_of(kept) == id));
        self.change(request, owner, compare, |_, owner| {
            let password = id.parse().map_err(|_| {
                // Does not repeat the ID: it may be the password itself.
                let owner = owner.id;
                Status::not_found(format!("password_id: {owner} has no password with this ID"))
            })?;
            Ok(PlannedChange {
                edit: Edit::RemovePassword {
                    owner: owner.id,
                    password,
                },
                part: id.to_owned(),
                response: to_proto::empty(),
            })
        })
        .await
    }
}
