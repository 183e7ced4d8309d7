//! An import from Mosquitto: validates everything, then writes.

use std::path::Path;

use mainstay_core::limits::labels::{IGNORE_DENIED, ON_DENIED_LABEL};
use mainstay_proto::{
    mainstay::v1::{
        DeleteIssuerRequest, DeleteUserRequest, ImportUsersRequest, ImportUsersResponse,
        IssuerSpec, RevokeCertificatesRequest, SetIssuerRequest, SetRoleRequest,
    },
    yandex::cloud::iot::broker::v1::{Broker, DeleteBrokerRequest, UpdateBrokerRequest},
};
use prost_types::FieldMask;
use tonic::Code;

use super::{
    Error, Options,
    changes::Changes,
    diagnostics::Diagnostics,
    existing::Existing,
    plan::{DESCRIPTION, NAME, Plan},
    retained::{self, Origin},
    summary::{Summary, Tally},
    target::Target,
};
use crate::{
    access,
    api::{self, ACCESS, ApiClient, Flags, Settings},
    fleet,
    iot::{Kind, Session},
    output::{Printer, note},
};

/// Imports `options.file` and the retained messages, and prints a summary. `common` has the other arguments of `import`.
///
/// # Errors
/// Unless it is [`Error::Incomplete`], [`Error::Skipped`] or [`Error::Output`], the cluster is as it was.
pub(crate) async fn run(
    common: &fleet::Import,
    options: &Options,
    flags: &Flags,
    printer: &Printer,
) -> Result<(), Error> {
    check_arguments(common, options)?;
    let origin = options
        .retained_from
        .as_ref()
        .map(Origin::parse)
        .transpose()?;
    let settings = Settings::load(flags)?;
    let session = Session::open_concise(&settings, printer)?;
    let mut diagnostics = Diagnostics::default();
    let read = |path: &Path| {
        let plan = Plan::read(path, options, &mut diagnostics);
        plan.map_err(|source| Error::File {
            path: path.to_owned(),
            source,
        })
    };
    let plan = options.file.as_deref().map(read).transpose()?;
    check(&mut diagnostics)?;

    let mut target = Box::pin(Target::find(&session, options.broker.as_deref())).await?;
    let certfiles = plan
        .as_ref()
        .map(|plan| plan.certfiles.clone())
        .unwrap_or_default();
    let changes = match plan {
        Some(plan) => Some(Box::pin(compare(&session, plan, options, &target)).await?),
        None if target.broker.is_none() => return Err(Error::NoBroker(target.name)),
        None => None,
    };
    let snapshot = match &origin {
        Some(origin) => Some(
            Box::pin(retained::read(
                origin,
                &settings,
                &certfiles,
                &mut diagnostics,
            ))
            .await?,
        ),
        None => None,
    };
    let mut summary = match changes {
        Some(changes) => {
            Box::pin(import_access(
                &session,
                &mut target,
                changes,
                common.dry_run,
            ))
            .await?
        }
        None => Summary::default(),
    };
    if let Some(snapshot) = snapshot {
        let store = retained::store(
            session.api(),
            target.id(),
            snapshot,
            common.dry_run,
            &mut diagnostics,
        );
        let tally = Box::pin(store).await;
        diagnostics.print();
        summary.retained = Some(tally.map_err(|error| match common.dry_run {
            true => Error::Api(error),
            false => Error::Incomplete(error),
        })?);
    }
    session.check_single_broker().await?;
    match target.broker.as_ref().filter(|_| !common.dry_run) {
        Some(broker) if session.omits_ids() => {
            note(&format!("imported into the broker {}", broker.name))
        }
        Some(broker) => note(&format!(
            "imported into the broker {} ({})",
            broker.name, broker.id
        )),
        None => note("dry run: nothing was written"),
    }
    summary.print(target.id(), printer)?;
    match summary.retained.map(|tally| tally.skipped) {
        Some(skipped @ 1..) => Err(Error::Skipped(skipped)),
        _ => Ok(()),
    }
}

fn check_arguments(common: &fleet::Import, options: &Options) -> Result<(), Error> {
    if common.dir != Path::new("mosquitto")
        || options.file.is_none() && options.retained_from.is_none()
    {
        return Err(Error::Usage);
    }
    if common.passwords.is_some()
        || common.skip_conflicts
        || common.strict
        || common.missing_file.is_some()
    {
        return Err(Error::Argument(
            "--passwords, --skip-conflicts, --strict and --missing-file apply only to `import DIR`",
        ));
    }
    // An error about the file would show the password in a URL.
    if options
        .file
        .as_ref()
        .is_some_and(|file| file.to_string_lossy().contains("://"))
    {
        return Err(Error::Argument(
            "FILE: expected a mosquitto.conf; give a URL with --retained-from",
        ));
    }
    if options.root.as_ref().is_some_and(|root| !root.is_dir()) {
        return Err(Error::Argument("--root: expected an existing directory"));
    }
    Ok(())
}

async fn compare(
    session: &Session<'_>,
    plan: Plan,
    options: &Options,
    target: &Target,
) -> Result<Changes, Error> {
    let mut diagnostics = Diagnostics::default();
    let existing = Existing::read(session, target.id()).await?;
    let mut changes = Changes::find(plan, &existing, options, &mut diagnostics);
    let has_label = target.broker.as_ref().map(ignores_denied);
    changes.summary.brokers.count(has_label);
    if has_label == Some(false) {
        let text = "it gets the label mainstay-on-denied=ignore: denied publishes of all its users are acknowledged and dropped";
        diagnostics.warning("--broker", text);
    }
    check(&mut diagnostics)?;
    Ok(changes)
}

/// Unless it is a dry run, the target exists afterwards.
async fn import_access(
    session: &Session<'_>,
    target: &mut Target,
    mut changes: Changes,
    is_dry_run: bool,
) -> Result<Summary, Error> {
    let api = session.api();
    let mut users = ImportUsersRequest {
        space_id: target.id().unwrap_or_default().to_owned(),
        users: std::mem::take(&mut changes.users),
        dry_run: true,
    };
    let mut response = match target.broker {
        Some(_) => api.import_users(&users).await?,
        None => ImportUsersResponse {
            created: users.users.len() as i64,
            ..Default::default()
        },
    };
    if !is_dry_run {
        let label = [(ON_DENIED_LABEL.to_owned(), IGNORE_DENIED.to_owned())];
        let (broker, is_new) =
            access::find_or_create_broker(session, &target.name, label.into()).await?;
        (users.space_id, users.dry_run) = (broker.id.clone(), false);
        response = match write(api, &broker, &changes, &users).await {
            Ok(response) => response,
            Err(error) => return Err(roll_back(api, is_new.then_some(broker.id), error).await),
        };
        target.broker = Some(broker);
    }
    record(&mut changes.summary.users, &response);
    Ok(changes.summary)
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
            update_mask: Some(mask(&["labels"])),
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
            update_mask: Some(mask(&["description", "rules"])),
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
    changes.routes.write(api, &broker.id).await?;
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
        update_mask: Some(mask(&["ca.certificates", "ca.ignore_dates"])),
    };
    api.change(ACCESS, "SetIssuer", &request).await
}

fn mask(paths: &[&str]) -> FieldMask {
    let paths = paths.iter().map(|path| (*path).to_owned()).collect();
    FieldMask { paths }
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
