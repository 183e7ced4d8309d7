//! What the services of all kinds of resources have in common: each method once, for any [`PublicResource`].
//!
//! A kind of resource has a file with its fields, where the methods of its generated trait call these. Limits of fields are
//! options in its `.proto` file.

use std::{fmt, marker::PhantomData};

use mainstay_core::{
    ids::FolderId,
    state::{
        catalog::{Catalog, Edit, Operation as Kept, Resource, ResourceParent},
        replica::Replica,
    },
};
use mainstay_proto::yandex::cloud::operation::Operation;
use prost::Name;
use prost_types::FieldMask;
use tonic::{Request, Response, Status};

use crate::{
    context::{
        api_context::{ApiContext, FoundResource, PlannedChange, new_id},
        etag,
        paging::{self, PageRequest},
        repeated_request::{self, Comparison},
        resource_kind::ResourceKind,
        to_proto,
    },
    identity::rights::Action,
    services::{
        operations,
        resources::{
            aliases,
            certificate::read_first,
            public_resource::{Parent, PublicResource},
            repeated,
            settings::{NewResource, RequestedSettings},
        },
    },
};

pub(super) type Answer<T> = Result<Response<T>, Status>;

/// The service of one kind of resource.
pub(crate) struct ResourceService<R> {
    pub(super) context: ApiContext,
    kind: PhantomData<fn() -> R>,
}

impl<R> Clone for ResourceService<R> {
    fn clone(&self) -> Self {
        Self::new(self.context.clone())
    }
}

impl<R> fmt::Debug for ResourceService<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResourceService").finish_non_exhaustive()
    }
}

impl<R> ResourceService<R> {
    pub(crate) fn new(context: ApiContext) -> Self {
        Self {
            context,
            kind: PhantomData,
        }
    }
}

impl<R: PublicResource> ResourceService<R> {
    pub(super) async fn find<T: Name>(
        &self,
        request: &Request<T>,
        id: &str,
    ) -> Result<FoundResource, Status> {
        let caller = self.context.authenticate(request).await?;
        self.context.find(&caller, Action::Read, R::KIND, id).await
    }

    pub(super) async fn get_by_id<T: Name>(&self, request: &Request<T>, id: &str) -> Answer<R> {
        let FoundResource { state, resource } = self.find(request, id).await?;
        etag::answer(R::message(state.catalog(), &resource), &resource)
    }

    /// A page of the resources of the folder `page.of`.
    pub(super) async fn list_folder<T: Name>(
        &self,
        request: &Request<T>,
        place: fn(FolderId) -> ResourceParent,
        page: PageRequest<'_>,
    ) -> Result<(Vec<R>, String), Status> {
        let caller = self.context.authenticate(request).await?;
        let folder = caller.folder(Action::Read, page.of)?;
        let state = self.context.cluster().read().await?;
        let catalog = state.catalog();
        let entries = |after| {
            let resources = catalog.list(&place(folder), after);
            resources.map(|resource| (resource, R::message(catalog, resource)))
        };
        let (page, next) = page.read(
            paging::id,
            entries,
            |(resource, _)| paging::place_of(resource),
            |(_, message)| message.encoded_len(),
        )?;
        Ok((page.into_iter().map(|(_, message)| message).collect(), next))
    }

    pub(super) async fn create_resource<T: Name>(
        &self,
        request: &Request<T>,
        new: NewResource<'_>,
    ) -> Answer<Operation> {
        let caller = self.context.authenticate(request).await?;
        let created = async {
            let context = &self.context;
            let place = match R::PARENT {
                Parent::Folder(place) => place(caller.folder(Action::Change, new.parent)?),
                Parent::Registry => {
                    let kind = ResourceKind::Registry;
                    let found = context.find(&caller, Action::Change, kind, new.parent);
                    ResourceParent::Device(found.await?.resource.id)
                }
            };
            let mut resource = Resource::new(new_id()?, place, new.settings.name);
            resource.created_at = context.cluster().now();
            let most_aliases = context.options().device_aliases;
            resource.settings = new.settings.check(resource.id, most_aliases)?;
            let mut texts = Vec::new();
            for text in &new.certificates {
                let mut new = read_first(context, text)?;
                // The resource's own time tells what it was created with.
                new.certificate.created_at = resource.created_at;
                resource.certificates.push(new.certificate);
                texts.extend(new.text);
            }
            if !new.password.is_empty() {
                let mut password = context.hash(new.password).await?;
                password.created_at = resource.created_at;
                resource.passwords = vec![password];
            }
            let compare = |state: &_, kept: &_| repeated::creation::<R>(state, kept, &new);
            let plan = |state: &Replica| {
                let folder = match &resource.parent {
                    ResourceParent::Registry(folder) | ResourceParent::Broker(folder) => {
                        folder.clone()
                    }
                    ResourceParent::Device(_) | ResourceParent::User(_) => {
                        let kind = ResourceKind::Registry;
                        caller.find(state, Action::Change, kind, new.parent)?.1
                    }
                };
                aliases::check_names_of_others(state.catalog(), &resource, &[])?;
                let change = PlannedChange {
                    edit: Edit::Create(Box::new(resource.clone())).with_texts(texts.clone()),
                    part: String::new(),
                    response: to_proto::any(&R::message(state.catalog(), &resource)),
                };
                Ok((resource.id, folder, change))
            };
            context.write(&caller, None, compare, plan).await
        };
        caller.answer(created.await)
    }

    pub(super) async fn update_resource<T: Name>(
        &self,
        request: &Request<T>,
        id: &str,
        mask: Option<&FieldMask>,
        settings: RequestedSettings<'_>,
    ) -> Answer<Operation> {
        let most_aliases = self.context.options().device_aliases;
        let caller = self.context.authenticate(request).await?;
        let compare = |_: &_, kept: &_| repeated::update::<R>(kept, mask, &settings);
        let plan = |catalog: &Catalog, resource: &Resource| {
            // The edit is refused if the resource is changed after this, and then planned anew.
            if let Some(precondition) = &caller.precondition {
                precondition.check(resource)?;
            }
            let mut after = resource.clone();
            after.settings = settings.update(resource, mask, R::FIELDS, most_aliases)?;
            aliases::check_names_of_others(catalog, &after, &resource.settings.aliases)?;
            Ok(PlannedChange {
                part: String::new(),
                response: to_proto::any(&R::message(catalog, &after)),
                edit: Edit::Update {
                    id: resource.id,
                    expected: resource.version,
                    settings: Box::new(after.settings),
                },
            })
        };
        let updated = self.context.change(&caller, R::KIND, id, compare, plan);
        caller.answer(updated.await)
    }

    /// The resource is gone when this returns.
    pub(super) async fn delete_resource<T: Name>(
        &self,
        request: &Request<T>,
        id: &str,
    ) -> Answer<Operation> {
        let caller = self.context.authenticate(request).await?;
        let plan = |_: &Catalog, resource: &Resource| {
            Ok(PlannedChange {
                edit: Edit::Delete { id: resource.id },
                part: String::new(),
                response: to_proto::empty(),
            })
        };
        let deleted = async {
            let compare = repeated_request::by_id_alone;
            let deleted = self.context.change(&caller, R::KIND, id, compare, plan);
            let operation = deleted.await?;
            if let Ok(id) = id.parse() {
                self.context.purge(id).await?;
            }
            Ok(operation)
        };
        caller.answer(deleted.await)
    }

    /// Changes a resource in one step; see [`ApiContext::change`].
    pub(super) async fn change<'a, T: Name>(
        &self,
        request: &Request<T>,
        id: &str,
        compare: impl Fn(&Replica, &Kept) -> Result<Comparison<'a>, Status> + Send + Sync,
        plan: impl Fn(&Catalog, &Resource) -> Result<PlannedChange, Status> + Send + Sync,
    ) -> Answer<Operation> {
        let caller = self.context.authenticate(request).await?;
        let changed = self.context.change(&caller, R::KIND, id, compare, plan);
        caller.answer(changed.await)
    }

    /// A page of the operations on the resource `page.of`.
    pub(super) async fn operations<T: Name>(
        &self,
        request: &Request<T>,
        page: PageRequest<'_>,
        filter: &str,
    ) -> Result<(Vec<Operation>, String), Status> {
        operations::list(&self.context, request, R::KIND, page, filter).await
    }
}

/// Implements a service with the given methods, and with those that differ only in their types for all kinds of resources.
macro_rules! resource_service {
    (
        impl $service:ident for $resource:ident, by $id:ident;
        delete: $delete:ident;
        certificates: $list_certificates:ident -> $certificates:ident, $add_certificate:ident, $delete_certificate:ident;
        passwords: $list_passwords:ident -> $passwords:ident, $add_password:ident, $delete_password:ident;
        $($methods:tt)*
    ) => {
        #[tonic::async_trait]
        impl $service for ResourceService<$resource> {
            $($methods)*

            async fn delete(&self, request: Request<$delete>) -> Answer<Operation> {
                self.delete_resource(&request, &request.get_ref().$id).await
            }

            async fn list_certificates(&self, request: Request<$list_certificates>) -> Answer<$certificates> {
                let certificates = self.certificates(&request, &request.get_ref().$id).await?;
                Ok(Response::new($certificates { certificates }))
            }

            async fn add_certificate(&self, request: Request<$add_certificate>) -> Answer<Operation> {
                let asked = request.get_ref();
                self.add_certificate_to(&request, &asked.$id, &asked.certificate_data).await
            }

            async fn delete_certificate(&self, request: Request<$delete_certificate>) -> Answer<Operation> {
                let asked = request.get_ref();
                self.delete_certificate_of(&request, &asked.$id, &asked.fingerprint).await
            }

            async fn list_passwords(&self, request: Request<$list_passwords>) -> Answer<$passwords> {
                let passwords = self.passwords(&request, &request.get_ref().$id).await?;
                Ok(Response::new($passwords { passwords }))
            }

            async fn add_password(&self, request: Request<$add_password>) -> Answer<Operation> {
                let asked = request.get_ref();
                self.add_password_to(&request, &asked.$id, &asked.password).await
            }

            async fn delete_password(&self, request: Request<$delete_password>) -> Answer<Operation> {
                let asked = request.get_ref();
                self.delete_password_of(&request, &asked.$id, &asked.password_id).await
            }
        }
    };
}
pub(super) use resource_service;
