//! `mainstay issuer`.

use std::{
    fs,
    mem::discriminant,
    path::{Path, PathBuf},
    time::SystemTime,
};

use mainstay_files::text;
use mainstay_proto::mainstay::v1::{
    CertificateTrust, DeleteIssuerRequest, GetIssuerRequest, Issuer, IssuerSpec, JwtKey, JwtTrust,
    RevokeCertificatesRequest, SetIssuerRequest, http_trust::Reply, issuer_spec::Trust,
    jwt_key::Material,
};
use prost_types::Timestamp;

use super::{
    Error,
    changes::{self, Changes},
    login_service::{self, ServiceFlags, TestFlags, certificates, refuse_given},
    show,
    user_flags::attribute,
};
use crate::{
    api::{ACCESS, Secret},
    iot::{self, Session, Space, SpaceFlags},
    output::note,
};

pub(crate) const DEFAULT_CREATE_LIMIT: i64 = 100_000;
/// The minimum of RFC 7518 for HS256.
const STRONG_SECRET_BYTES: usize = 32;
const CLEARABLE: [&str; 29] = [
    "ignore-dates",
    "jwt-key",
    "jwks-url",
    "jwks-ca",
    "iss",
    "aud",
    "aud-claim",
    "acl-claim",
    "login-field",
    "attribute",
    "strict-attributes",
    "devices",
    "create",
    "role",
    "description",
    "http-reply",
    "http-field",
    "http-form",
    "http-get",
    "header",
    "bearer-token",
    "username",
    "password",
    "target-ca-file",
    "target-cert-file",
    "target-key-file",
    "timeout",
    "cache",
    "cache-on-error",
];

#[derive(Debug, clap::Subcommand)]
pub enum IssuerCommand {
    /// Trust a CA, a signer of JWTs, an HTTP service or an old broker, or change the given settings of an issuer.
    #[command(after_help = "Examples:
  mainstay issuer set factory --registry sensors --ca-cert factory-ca.pem --devices --create
  mainstay issuer set sso --jwks-url https://sso.example.org/jwks --iss https://sso.example.org --aud mqtt --create --role readonly
  mainstay issuer set backend --http https://auth.example.org/mqtt --create --role sensor
  mainstay issuer set old --mqtt mqtts://old.example.org:8883 --create --role sensor
  mainstay issuer set sso --role sensor --clear create")]
    Set(Box<SetFlags>),
    /// Ask an issuer's HTTP service or old broker about a login, without storing anything.
    #[command(
        after_help = "Example:\n  mainstay issuer test backend --username alice --read-password"
    )]
    Test(Box<TestFlags>),
    /// List issuers.
    List(SpaceFlags),
    /// Show an issuer, without its secrets.
    Get(WhichIssuer),
    /// Delete an issuer and close its connections; the users and devices that it created stay.
    Delete(WhichIssuer),
    /// Revoke the certificates in a CRL and close their connections.
    #[command(
        after_help = "Example:\n  mainstay issuer revoke factory --registry sensors --crl factory.crl"
    )]
    Revoke {
        #[command(flatten)]
        which: WhichIssuer,
        /// Certificate revocation list (PEM or DER), signed by one of the issuer's CAs.
        #[arg(long, value_name = "FILE")]
        crl: PathBuf,
    },
}

#[derive(Debug, clap::Args)]
pub struct WhichIssuer {
    /// Issuer name.
    name: String,
    #[command(flatten)]
    space: SpaceFlags,
}

#[derive(Debug, clap::Args)]
pub struct SetFlags {
    #[command(flatten)]
    which: WhichIssuer,
    /// CA certificates (PEM or DER) that sign client certificates; can be repeated.
    #[arg(long, value_name = "FILE")]
    #[arg(conflicts_with_all = ["jwt_key", "jwt_secret_file", "jwks_url", "jwks_ca", "iss", "aud", "aud_claim", "acl_claim"])]
    ca_cert: Vec<PathBuf>,
    /// Accept certificates that have expired or are not yet valid.
    #[arg(long, conflicts_with_all = ["jwt_key", "jwt_secret_file", "jwks_url"])]
    ignore_dates: bool,
    /// Public keys that verify JWTs: PEM, a JWK or a JWK set; can be repeated. With --jwt-secret-file, it replaces all keys.
    #[arg(long, value_name = "FILE")]
    jwt_key: Vec<PathBuf>,
    /// File that contains an HMAC secret for JWTs, or a secret reference; can be repeated.
    #[arg(long, value_name = "FILE")]
    jwt_secret_file: Vec<PathBuf>,
    /// URL of the keys that verify JWTs; needs --iss and --aud.
    #[arg(long, value_name = "URL")]
    jwks_url: Option<Secret>,
    /// CA of the server at --jwks-url (default: system CAs).
    #[arg(long, value_name = "FILE")]
    jwks_ca: Option<PathBuf>,
    /// Required value of the claim iss.
    #[arg(long, value_name = "TEXT")]
    iss: Option<String>,
    /// Required value of the claim aud.
    #[arg(long, value_name = "TEXT")]
    aud: Option<String>,
    /// Claim that must have the value of --aud (default: aud), such as client_id for Amazon Cognito's access tokens.
    #[arg(long, value_name = "CLAIM")]
    aud_claim: Option<String>,
    /// Claim with the user's rules, as an acl list of EMQX.
    #[arg(long, value_name = "CLAIM")]
    acl_claim: Option<String>,
    /// Field with the login name: cn (default), san.dns, san.email, san.uri, o, ou or serial_number; for JWTs a claim (default: sub);
    /// for --http username (default) or clientid.
    #[arg(long, value_name = "FIELD")]
    login_field: Option<String>,
    /// Set the user's attribute NAME from a certificate field or claim at each login; can be repeated.
    #[arg(long, value_name = "NAME=FIELD", value_parser = attribute)]
    attribute: Vec<(String, String)>,
    /// Refuse a login whose name or attribute contains /.
    #[arg(long)]
    strict_attributes: bool,
    /// Authenticate devices of a registry instead of users.
    #[arg(long)]
    devices: bool,
    /// Create an unknown user or device at its first connection.
    #[arg(long)]
    create: bool,
    /// Maximum number of users or devices to create (default: 100000); needs --create, unless the issuer has it.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(1..))]
    create_limit: Option<i64>,
    /// Role of the users that the issuer creates or has created, unless they were given others; can be repeated.
    #[arg(long, value_name = "ROLE")]
    role: Vec<String>,
    /// Description.
    #[arg(long)]
    description: Option<String>,
    #[command(flatten)]
    service: ServiceFlags,
    /// Remove what these options have set, or restore their defaults; separated by commas.
    #[arg(long, value_name = "OPTION,…", value_delimiter = ',', value_parser = CLEARABLE)]
    clear: Vec<String>,
}

pub(super) async fn run(session: &Session<'_>, command: &IssuerCommand) -> Result<(), Error> {
    let api = session.api();
    match command {
        IssuerCommand::Set(flags) => set(session, flags).await,
        IssuerCommand::Test(flags) => login_service::test(session, flags).await,
        IssuerCommand::List(space) => list(session, space).await,
        IssuerCommand::Get(which) => {
            get(session, &which.space.resolve(session).await?, &which.name).await
        }
        IssuerCommand::Delete(which) => {
            let space = which.space.resolve(session).await?;
            let request = DeleteIssuerRequest {
                space_id: space.id.clone(),
                name: which.name.clone(),
            };
            let deleted = api.change::<()>(ACCESS, "DeleteIssuer", &request).await;
            deleted.map_err(|error| space.with_list_hint(error, "issuer"))?;
            show::deleted(
                session.printer(),
                &format!("the issuer {} from {space}", which.name),
            )
        }
        IssuerCommand::Revoke { which, crl } => {
            let crl = read("crl", crl)?;
            let space = which.space.resolve(session).await?;
            let request = RevokeCertificatesRequest {
                space_id: space.id.clone(),
                name: which.name.clone(),
                crl: crl.into(),
                ..Default::default()
            };
            let revoked = api
                .change::<()>(ACCESS, "RevokeCertificates", &request)
                .await;
            revoked.map_err(|error| space.with_list_hint(error, "issuer"))?;
            get(session, &space, &which.name).await
        }
    }
}

async fn set(session: &Session<'_>, flags: &SetFlags) -> Result<(), Error> {
    let space = flags.which.space.resolve(session).await?;
    let issuers = session.api().issuers(&space.id).await?;
    let present = issuers.into_iter().find(|one| one.name == flags.which.name);
    let mut spec = present.and_then(|one| one.spec).unwrap_or_default();
    let mut changes = Changes::new(&flags.clear);
    flags.change_trust(&mut spec, &mut changes)?;
    flags.change_logins(&mut spec, &mut changes)?;
    let request = SetIssuerRequest {
        space_id: space.id.clone(),
        name: flags.which.name.clone(),
        spec: Some(spec),
        update_mask: Some(changes.into_mask()?),
    };
    let issuer: Issuer = session.api().change(ACCESS, "SetIssuer", &request).await?;
    let stored = issuer.spec.as_ref();
    if flags.strict_attributes && !stored.is_some_and(|spec| spec.strict_attributes) {
        return Err(Error::ignored_by_node("--strict-attributes"));
    }
    let trust = stored.and_then(|spec| spec.trust.as_ref());
    if flags
        .aud_claim
        .as_ref()
        .is_some_and(|claim| !["", "aud"].contains(&claim.as_str()))
        && matches!(trust, Some(Trust::Jwt(jwt)) if jwt.audience_claim.is_empty())
    {
        return Err(Error::ignored_by_node("--aud-claim"));
    }
    if flags
        .acl_claim
        .as_ref()
        .is_some_and(|claim| !claim.is_empty())
        && matches!(trust, Some(Trust::Jwt(jwt)) if jwt.acl_claim.is_empty())
    {
        return Err(Error::ignored_by_node("--acl-claim"));
    }
    print(session, &issuer)?;
    let url = flags.jwks_url.as_ref().map_or("", Secret::reveal);
    if url.trim_end_matches('/').ends_with("openid-configuration") {
        note(
            "warning: --jwks-url looks like a discovery document; use the URL in its field jwks_uri",
        );
    }
    let may_grant_rules = matches!(trust, Some(Trust::Jwt(jwt)) if !jwt.acl_claim.is_empty())
        || matches!(trust, Some(Trust::Http(http)) if http.reply() == Reply::Emqx);
    let creating = stored.filter(|spec| spec.create_limit > 0);
    if creating.is_none() && matches!(trust, Some(Trust::Http(_) | Trust::Mqtt(_))) {
        note("note: without --create it admits only users that exist and have no password");
    }
    if creating.is_some_and(|spec| !spec.devices && spec.roles.is_empty()) && !may_grant_rules {
        note(
            "warning: the users that it creates can connect but have no permissions; give them a role with --role",
        );
    }
    if space.routes(session).await?.is_empty() {
        note(&format!(
            "note: no route leads to {space}, so clients must send the user name {}/. To drop it: mainstay route set \
             --default {}",
            space.id,
            space.flag()
        ));
    }
    Ok(())
}

async fn get(session: &Session<'_>, space: &Space, name: &str) -> Result<(), Error> {
    let request = GetIssuerRequest {
        space_id: space.id.clone(),
        name: name.to_owned(),
    };
    let issuer = session.api().query(ACCESS, "GetIssuer", &request).await;
    let issuer: Issuer = issuer.map_err(|error| space.with_list_hint(error, "issuer"))?;
    print(session, &issuer)?;
    warn_of_stale_crl(space, &issuer);
    let trust = issuer.spec.as_ref().and_then(|spec| spec.trust.as_ref());
    if matches!(trust, Some(Trust::Jwt(jwt)) if !jwt.jwks_url.is_empty())
        && issuer.jwks_key_ids.is_empty()
    {
        note(
            "warning: no keys have been fetched from the JWKS URL; look for `cannot fetch the JWK set` in the node's log",
        );
    }
    Ok(())
}

async fn list(session: &Session<'_>, space: &SpaceFlags) -> Result<(), Error> {
    const HEADERS: [&str; 7] = [
        "NAME",
        "TYPE",
        "FOR",
        "LOGIN FIELD",
        "CREATED",
        "ROLES",
        "REVOKED",
    ];
    let space = space.resolve(session).await?;
    let issuers = session.api().issuers(&space.id).await?;
    show::list(session.printer(), &issuers, HEADERS, |issuer| {
        let spec = issuer.spec.clone().unwrap_or_default();
        let kind = match spec.trust {
            Some(Trust::Ca(_)) => "CA",
            Some(Trust::Jwt(_)) => "JWT",
            Some(Trust::Http(_)) => "HTTP",
            Some(Trust::Mqtt(_)) => "MQTT",
            None => "unknown",
        };
        [
            issuer.name.clone(),
            kind.to_owned(),
            if spec.devices { "devices" } else { "users" }.to_owned(),
            spec.login_field,
            format!("{} of {}", issuer.created_identities, spec.create_limit),
            spec.roles.join(", "),
            issuer.revoked_certificates.to_string(),
        ]
    })?;
    for issuer in &issuers {
        warn_of_cas(issuer);
        warn_of_stale_crl(&space, issuer);
    }
    Ok(())
}

/// As text, its warnings go only to standard error.
fn print(session: &Session<'_>, issuer: &Issuer) -> Result<(), Error> {
    let mut shown = issuer.clone();
    if session.printer().is_text() {
        shown.warnings.clear();
    }
    show::one(session, &shown, &[])?;
    warn_of_cas(issuer);
    Ok(())
}

fn warn_of_cas(issuer: &Issuer) {
    for warning in &issuer.warnings {
        note(&format!("warning: issuer {}: {warning}", issuer.name));
    }
}

fn warn_of_stale_crl(space: &Space, issuer: &Issuer) {
    let now = Timestamp::from(SystemTime::now());
    if let Some(due) = issuer
        .crl_next_update
        .filter(|due| due.seconds < now.seconds)
    {
        note(&format!(
            "warning: the CRL was due for renewal at {due}; logins continue. Upload a current one: mainstay issuer \
             revoke {} {} --crl FILE",
            issuer.name,
            space.flag()
        ));
    }
}

impl SetFlags {
    /// Another kind of trust keeps none of the previous one's settings, nor its names of fields.
    fn change_trust(&self, spec: &mut IssuerSpec, changes: &mut Changes) -> Result<(), Error> {
        if let Some(kind) = self.kind()
            && spec.trust.as_ref().map(discriminant) != Some(discriminant(&kind))
        {
            spec.trust = Some(kind);
            spec.login_field.clear();
            spec.attribute_fields.clear();
        }
        let trust = spec.trust.as_mut().ok_or_else(|| {
            Error::Usage("a new issuer needs --ca-cert, --jwt-key, --jwt-secret-file, --jwks-url, --http or --mqtt".into())
        })?;
        match trust {
            Trust::Ca(ca) => self.change_ca(ca, changes)?,
            _ => refuse_given(&[("ignore-dates", self.ignore_dates)], "--ca-cert")?,
        }
        let only_jwt = [
            ("jwks-ca", self.jwks_ca.is_some()),
            ("iss", self.iss.is_some()),
            ("aud", self.aud.is_some()),
            ("aud-claim", self.aud_claim.is_some()),
            ("acl-claim", self.acl_claim.is_some()),
        ];
        match trust {
            Trust::Jwt(jwt) => self.change_jwt(jwt, changes)?,
            _ => refuse_given(&only_jwt, "--jwt-key, --jwt-secret-file or --jwks-url")?,
        }
        self.service.change(trust, changes)
    }

    /// Empty settings of the kind of trust that an option selects.
    fn kind(&self) -> Option<Trust> {
        let has_keys = !self.jwt_key.is_empty() || !self.jwt_secret_file.is_empty();
        if has_keys || self.jwks_url.is_some() {
            Some(Trust::Jwt(JwtTrust::default()))
        } else if self.ca_cert.is_empty() {
            self.service.kind()
        } else {
            Some(Trust::Ca(CertificateTrust::default()))
        }
    }

    fn change_ca(&self, ca: &mut CertificateTrust, changes: &mut Changes) -> Result<(), Error> {
        let files = self.ca_cert.iter().map(|path| certificates(path));
        let all = changes::list(&files.collect::<Result<Vec<_>, _>>()?);
        changes.set(("ca-cert", "ca.certificates"), &mut ca.certificates, all)?;
        let ignores = changes::switch(self.ignore_dates);
        changes.set(
            ("ignore-dates", "ca.ignore_dates"),
            &mut ca.ignore_dates,
            ignores,
        )
    }

    fn change_jwt(&self, jwt: &mut JwtTrust, changes: &mut Changes) -> Result<(), Error> {
        let public = self.jwt_key.iter().map(|path| public_key(path));
        let mut keys = Vec::new();
        for material in public.chain(self.jwt_secret_file.iter().map(|path| secret(path))) {
            keys.push(JwtKey {
                id: String::new(),
                material: Some(material?),
            });
        }
        changes.set(("jwt-key", "jwt.keys"), &mut jwt.keys, changes::list(&keys))?;
        let url = self.jwks_url.as_ref().map(|url| url.reveal().to_owned());
        let ca = self.jwks_ca.as_deref().map(certificates).transpose()?;
        for (option, path, field, given) in [
            ("jwks-url", "jwt.jwks_url", &mut jwt.jwks_url, url),
            ("jwks-ca", "jwt.jwks_ca", &mut jwt.jwks_ca, ca),
            ("iss", "jwt.issuer", &mut jwt.issuer, self.iss.clone()),
            ("aud", "jwt.audience", &mut jwt.audience, self.aud.clone()),
            (
                "aud-claim",
                "jwt.audience_claim",
                &mut jwt.audience_claim,
                self.aud_claim.clone(),
            ),
            (
                "acl-claim",
                "jwt.acl_claim",
                &mut jwt.acl_claim,
                self.acl_claim.clone(),
            ),
        ] {
            refuse_empty(option, given.as_deref(), field)?;
            changes.set((option, path), field, given)?;
        }
        Ok(())
    }

    fn change_logins(&self, spec: &mut IssuerSpec, changes: &mut Changes) -> Result<(), Error> {
        let present_limit = Some(spec.create_limit).filter(|limit| *limit > 0);
        let is_unused = self.create_limit.is_some() && !self.create && present_limit.is_none();
        refuse_given(&[("create-limit", is_unused)], "--create")?;
        let limit = self
            .create
            .then(|| present_limit.unwrap_or(DEFAULT_CREATE_LIMIT));
        changes.set(
            ("create", "create_limit"),
            &mut spec.create_limit,
            self.create_limit.or(limit),
        )?;
        changes.set(
            ("description", "description"),
            &mut spec.description,
            self.description.clone(),
        )?;
        refuse_empty(
            "login-field",
            self.login_field.as_deref(),
            &spec.login_field,
        )?;
        changes.set(
            ("login-field", "login_field"),
            &mut spec.login_field,
            self.login_field.clone(),
        )?;
        changes.set(
            ("attribute", "attribute_fields"),
            &mut spec.attribute_fields,
            changes::list(&self.attribute),
        )?;
        changes.set(
            ("strict-attributes", "strict_attributes"),
            &mut spec.strict_attributes,
            changes::switch(self.strict_attributes),
        )?;
        changes.set(
            ("devices", "devices"),
            &mut spec.devices,
            changes::switch(self.devices),
        )?;
        changes.set(
            ("role", "roles"),
            &mut spec.roles,
            changes::list(&self.role),
        )
    }
}

/// A shell variable that is not set must not remove a check.
fn refuse_empty(option: &str, given: Option<&str>, stored: &str) -> Result<(), Error> {
    if given == Some("") && !stored.is_empty() {
        return Err(Error::Usage(format!(
            "--{option} is empty; to remove the setting, use --clear {option}"
        )));
    }
    Ok(())
}

fn public_key(path: &Path) -> Result<Material, iot::Error> {
    const FLAG: &str = "jwt-key";
    let bytes = read(FLAG, path)?;
    let text = text::decode(&bytes)
        .map_err(|_| unusable(FLAG, "it is not text; expected PEM, a JWK or a JWK set"))?;
    if text.contains("PRIVATE KEY-----") {
        let why =
            "it has a private key; extract the public key with `openssl pkey -in FILE -pubout`";
        return Err(unusable(FLAG, why));
    }
    Ok(Material::PublicKey(text.into_owned()))
}

/// A text without its BOM and trailing whitespace; any other file unchanged.
fn secret(path: &Path) -> Result<Material, iot::Error> {
    const FLAG: &str = "jwt-secret-file";
    if let Some(reference) = mainstay_files::secret::in_place_of_file(path) {
        return Ok(Material::SecretReference(reference.to_owned()));
    }
    let bytes = read(FLAG, path)?;
    let secret = match text::decode(&bytes) {
        Ok(text) => text.trim_ascii_end().as_bytes().to_vec(),
        Err(_) => bytes.clone(),
    };
    // The API takes an empty secret to mean the stored one.
    if secret.is_empty() {
        return Err(unusable(FLAG, "it is empty"));
    }
    if secret.len() < STRONG_SECRET_BYTES {
        note(&format!(
            "warning: --{FLAG}: the secret is shorter than {STRONG_SECRET_BYTES} bytes, so one token may be enough to guess it"
        ));
    }
    Ok(Material::Secret(secret.into()))
}

fn read(flag: &'static str, path: &Path) -> Result<Vec<u8>, iot::Error> {
    match fs::read(path) {
        Ok(bytes) if bytes.is_empty() => Err(unusable(flag, "it is empty")),
        read => read.map_err(|error| unusable(flag, &error.to_string())),
    }
}

fn unusable(flag: &'static str, why: &str) -> iot::Error {
    let why = why.to_owned();
    iot::Error::FlagFile { flag, why }
}
