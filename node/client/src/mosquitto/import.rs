//! An import from Mosquitto: validates everything, then writes.

use std::path::Path;

use mainstay_proto::{
    mainstay::v1::{
        DeleteIssuerRequest, DeleteUserRequest, ImportUsersRequest, ImportUsersResponse,
        IssuerSpec, RevokeCertificatesRequest, SetIssuerRequest, SetRoleRequest, SetRouteRequest,
    },
    yandex::cloud::iot::broker::v1::{Broker, DeleteBrokerRequest, UpdateBrokerRequest},
};
use prost_types::FieldMask;
use tonic::Code;

use super::{
    Error, Options,
    changes::{Changes, Existing},
    diagnostics::Diagnostics,
    plan::{DESCRIPTION, NAME, Plan},
    summary::Tally,
};
use crate::{
    access,
    api::{self, ACCESS, ApiClient, Flags, Settings},
    fleet,
    iot::{Kind, Session},
    output::{Printer, note},
};

/// The label with which a broker handles denied publishes and subscriptions as Mosquitto does.
const ON_DENIED_LABEL: &str = "mainstay-on-denied";
const IGNORE_DENIED: &str = "ignore";

/// Imports `options.file`, and prints a summary. `common` has the other arguments of `import`.
///
/// # Errors
/// Unless it is [`Error::Incomplete`] or [`Error::Output`], the cluster is as it was.
pub async fn run(
    common: &fleet::Import,
    options: &Options,
    flags: &Flags,
    printer: &Printer,
) -> Result<(), Error> {
    let is_mosquitto = common.dir == Path::new("mosquitto");
    let (true, Some(path), Some(name)) = (is_mosquitto, &options.file, &options.broker) else {
        return Err(Error::Usage);
    };
    let settings = Settings::load(flags)?;
    let session = Session::open(&settings, printer)?;
    let api = session.api();
    let mut diagnostics = Diagnostics::default();
    let plan = Plan::read(path, &options.anonymous_on, &mut diagnostics);
    let plan = plan.map_err(|source| Error::File {
        path: path.clone(),
        source,
    })?;
    check(&mut diagnostics)?;

    let broker = access::find_broker(&session, name).await?;
    let broker_id = broker.as_ref().map(|broker| broker.id.as_str());
    let existing = Existing::read(&session, broker_id).await?;
    let mut changes = Changes::find(plan, &existing, options, &mut diagnostics);
    let has_label = broker.as_ref().map(ignores_denied);
    changes.summary.brokers.count(has_label);
    if has_label == Some(false) {
        let text = "it gets the label mainstay-on-denied=ignore: denied publishes of all its users are acknowledged and dropped";
        diagnostics.warning("--broker", text);
    }
    check(&mut diagnostics)?;
    let mut users = ImportUsersRequest {
        space_id: broker_id.unwrap_or_default().to_owned(),
        users: std::mem::take(&mut changes.users),
        dry_run: true,
    };
    let expected = match broker {
        Some(_) => api.import_users(&users).await?,
        None => ImportUsersResponse {
            created: users.users.len() as i64,
            ..Default::default()
        },
    };
    if common.dry_run {
        note("dry run: nothing was written");
        record(&mut changes.summary.users, &expected);
        return Ok(changes.summary.print(broker_id, printer)?);
    }

    let label = [(ON_DENIED_LABEL.to_owned(), IGNORE_DENIED.to_owned())];
    let (broker, is_new) = access::find_or_create_broker(&session, name, label.into()).await?;
    (users.space_id, users.dry_run) = (broker.id.clone(), false);
    match write(api, &broker, &changes, &users).await {
        Ok(response) => record(&mut changes.summary.users, &response),
        Err(error) => return Err(roll_back(api, is_new.then_some(broker.id), error).await),
    }
    note(&format!(
        "imported into the broker {} ({})",
        broker.name, broker.id
    ));
    Ok(changes.summary.print(Some(&broker.id), printer)?)
}

/// Prints and clears the diagnostics.
fn check(diagnostics: &mut Diagnostics) -> Result<(), Error> {
    let diagnostics = std::mem::take(diagnostics);
    diagnostics.print();
    if diagnostics.problems.is_empty() {
        Ok(())
    } else {
        Err(Error::Problems)
    }
}

fn ignores_denied(broker: &Broker) -> bool {
    broker
        .labels
        .get(ON_DENIED_LABEL)
        .is_some_and(|value| value == IGNORE_DENIED)
}

fn record(tally: &mut Tally, response: &ImportUsersResponse) {
    tally.created = response.created.unsigned_abs();
    tally.updated = response.updated.unsigned_abs();
    tally.unchanged = response.unchanged.unsigned_abs();
}

/// Routes come last, so that clients arrive when their users and rules are complete.
async fn write(
    api: &ApiClient,
    broker: &Broker,
    changes: &Changes,
    users: &ImportUsersRequest,
) -> Result<ImportUsersResponse, api::Error> {
    let space_id = || broker.id.clone();
    if !ignores_denied(broker) {
        let mut request = UpdateBrokerRequest {
            broker_id: space_id(),
            update_mask: Some(FieldMask {
                paths: vec!["labels".to_owned()],
            }),
            labels: broker.labels.clone(),
            ..Default::default()
        };
        request
            .labels
            .insert(ON_DENIED_LABEL.to_owned(), IGNORE_DENIED.to_owned());
        api.change::<()>(Kind::Broker.service(), "Update", &request)
            .await?;
    }
    if let Some(rules) = changes.role.clone() {
        let (name, description) = (NAME.to_owned(), DESCRIPTION.to_owned());
        let request = SetRoleRequest {
            space_id: space_id(),
            name,
            description,
            rules,
            limits: changes.role_limits,
        };
        api.change::<()>(ACCESS, "SetRole", &request).await?;
    }
    let response = api.import_users(users).await?;
    let unlisted = ImportUsersRequest {
        space_id: space_id(),
        users: changes.unlisted_users.clone(),
        ..ImportUsersRequest::default()
    };
    api.import_users(&unlisted).await?;
    if let Some(user_id) = changes.obsolete_anonymous.clone() {
        api.change::<()>(ACCESS, "DeleteUser", &DeleteUserRequest { user_id })
            .await?;
    }
    write_issuer(api, &broker.id, changes).await?;
    for (listener, allow_anonymous) in changes.routes.iter().cloned() {
        let request = SetRouteRequest {
            listener,
            allow_anonymous,
            space_id: space_id(),
            ..Default::default()
        };
        api.change::<()>(ACCESS, "SetRoute", &request).await?;
    }
    Ok(response)
}

async fn write_issuer(
    api: &ApiClient,
    broker_id: &str,
    changes: &Changes,
) -> Result<(), api::Error> {
    if changes.is_issuer_obsolete || changes.issuer.is_some() {
        set_issuer(api, broker_id, changes.issuer.clone()).await?;
    }
    for crl in &changes.crls {
        let request = RevokeCertificatesRequest {
            space_id: broker_id.to_owned(),
            name: NAME.to_owned(),
            crl: crl.clone().into(),
            ..Default::default()
        };
        let revoked = api
            .change::<()>(ACCESS, "RevokeCertificates", &request)
            .await;
        // Without its CRL a newly trusted CA would admit revoked certificates.
        if revoked.is_err() && changes.issuer.is_some() {
            set_issuer(api, broker_id, changes.previous_issuer.clone()).await?;
        }
        revoked?;
    }
    Ok(())
}

/// `None` deletes it.
async fn set_issuer(
    api: &ApiClient,
    broker_id: &str,
    spec: Option<IssuerSpec>,
) -> Result<(), api::Error> {
    let (space_id, name) = (broker_id.to_owned(), NAME.to_owned());
    if spec.is_none() {
        let request = DeleteIssuerRequest { space_id, name };
        return api.change(ACCESS, "DeleteIssuer", &request).await;
    }
    let request = SetIssuerRequest {
        space_id,
        name,
        spec,
    };
    api.change(ACCESS, "SetIssuer", &request).await
}

/// Only the server can check a CRL's signature or the permission to set a route, and only once the broker exists.
async fn roll_back(api: &ApiClient, new_broker: Option<String>, error: api::Error) -> Error {
    let is_refusal = matches!(
        error.code(),
        Some(Code::InvalidArgument | Code::FailedPrecondition | Code::PermissionDenied)
    );
    if let Some(broker_id) = new_broker.filter(|_| is_refusal) {
        let request = DeleteBrokerRequest { broker_id };
        if api
            .change::<()>(Kind::Broker.service(), "Delete", &request)
            .await
            .is_ok()
        {
            return Error::RolledBack(error);
        }
    }
    Error::Incomplete(error)
}
