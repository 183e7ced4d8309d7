//! The flags of an issuer that is an HTTP service or an old broker, and `mainstay issuer test`.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use mainstay_files::{pem, secret::in_place_of_file};
use mainstay_proto::mainstay::v1::{
    HttpTrust, MqttTrust, TargetTls, TestIssuerRequest, TestIssuerResponse,
    http_trust::{Reply, Request},
    issuer_spec::Trust,
    test_issuer_response::Decision,
};

use super::{
    Error,
    changes::{self, Changes},
    show,
};
use crate::{
    api::{ACCESS, Secret},
    duration,
    iot::{self, Session, SpaceFlags, secrets},
};

const OTHER_KINDS: [&str; 10] = [
    "ca_cert",
    "ignore_dates",
    "jwt_key",
    "jwt_secret_file",
    "jwks_url",
    "jwks_ca",
    "iss",
    "aud",
    "aud_claim",
    "acl_claim",
];

/// The fields that an HTTP service and an old broker share: `url`, `tls`, `timeout` and `allow_slash_in_names`.
type ServerFields<'a> = (
    &'a mut String,
    &'a mut Option<TargetTls>,
    &'a mut Option<prost_types::Duration>,
    &'a mut Option<bool>,
);

#[derive(Debug, clap::Args)]
pub(super) struct ServiceFlags {
    /// Check passwords with the service at http://… or https://….
    #[arg(long, value_name = "URL", conflicts_with_all = OTHER_KINDS)]
    http: Option<Secret>,
    /// Check a user's first login against mqtt://HOST:PORT or mqtts://HOST:PORT, then store the hash of its password.
    #[arg(long, value_name = "URL", conflicts_with = "http", conflicts_with_all = OTHER_KINDS)]
    mqtt: Option<Secret>,
    /// How the service accepts a login (default: emqx).
    #[arg(long, value_name = "FORMAT", value_enum)]
    http_reply: Option<ReplyFormat>,
    /// Request field, instead of username, password and clientid; can be repeated. In single quotes, it may contain
    /// ${username}, ${password}, ${clientid} and ${peerhost}.
    #[arg(long, value_name = "NAME=TEMPLATE", value_parser = field)]
    http_field: Vec<(String, String)>,
    /// Send the fields as a form instead of JSON.
    #[arg(long)]
    http_form: bool,
    /// Send the fields in the query of a GET.
    #[arg(long, conflicts_with = "http_form")]
    http_get: bool,
    /// Request header; can be repeated. Other headers stay, unless --clear header is given.
    #[arg(long, value_name = "NAME=VALUE", allow_hyphen_values = true)]
    header: Vec<Secret>,
    /// Token for bearer authentication at the service.
    #[arg(long, value_name = "TOKEN", allow_hyphen_values = true)]
    bearer_token: Option<Secret>,
    /// File that contains the bearer token.
    #[arg(long, value_name = "FILE", conflicts_with = "bearer_token")]
    bearer_token_file: Option<PathBuf>,
    /// User name for basic authentication at the service.
    #[arg(long)]
    username: Option<String>,
    #[command(flatten)]
    password: PasswordSource,
    /// CA certificates to trust for the server, PEM or DER (default: the system CAs of the nodes).
    #[arg(long, value_name = "FILE")]
    target_ca_file: Option<PathBuf>,
    /// Client certificate to present to the server, PEM or DER.
    #[arg(long, value_name = "FILE")]
    target_cert_file: Option<PathBuf>,
    /// Private key of the client certificate, PEM or DER; it is stored in the cluster.
    #[arg(long, value_name = "FILE")]
    target_key_file: Option<PathBuf>,
    /// Admit names with / (default: false, or what the issuer has).
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    allow_slash_in_names: Option<bool>,
    /// Time limit of a check, up to 8s (default: 5s).
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    timeout: Option<prost_types::Duration>,
    /// How long a node remembers that the service accepted a login (default: 1m).
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    cache: Option<prost_types::Duration>,
    /// Up to which age an acceptance counts while the service fails (default: 0s).
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    cache_on_error: Option<prost_types::Duration>,
}

#[derive(Debug, clap::Args)]
pub struct TestFlags {
    /// Issuer name.
    name: String,
    #[command(flatten)]
    space: SpaceFlags,
    /// MQTT user name of the login.
    #[arg(long)]
    username: Option<String>,
    #[command(flatten)]
    password: PasswordSource,
    /// Client ID of the login.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
}

#[derive(Debug, clap::Args)]
struct PasswordSource {
    /// Password of --username; other users can see it in the process list.
    #[arg(long, allow_hyphen_values = true, conflicts_with_all = ["password_file", "read_password"])]
    password: Option<Secret>,
    /// File that contains the password.
    #[arg(long, value_name = "FILE", conflicts_with = "read_password")]
    password_file: Option<PathBuf>,
    /// Prompt for the password, or read one line from standard input if it is not a terminal.
    #[arg(long)]
    read_password: bool,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum ReplyFormat {
    /// 204, or 200 with {"result":"allow"}, which may add rules and attributes.
    Emqx,
    /// Any 2xx, as for mosquitto-go-auth.
    Status,
    /// 2xx with {"ok":true}.
    Json,
    /// 2xx with the body ok.
    Text,
}

impl ServiceFlags {
    /// Empty settings of the kind of trust that `--http` or `--mqtt` selects.
    pub(super) fn kind(&self) -> Option<Trust> {
        match (&self.http, &self.mqtt) {
            (Some(_), _) => Some(Trust::Http(HttpTrust::default())),
            (_, Some(_)) => Some(Trust::Mqtt(MqttTrust::default())),
            (None, None) => None,
        }
    }

    /// Refuses the options that do not apply to this kind of trust.
    pub(super) fn change(&self, trust: &mut Trust, changes: &mut Changes) -> Result<(), Error> {
        if let Trust::Http(http) = trust {
            self.change_request(http, changes)?;
            self.change_credentials(http, changes)?;
            let fields = (
                &mut http.url,
                &mut http.tls,
                &mut http.timeout,
                &mut http.allow_slash_in_names,
            );
            return self.change_server("http", fields, changes);
        }
        let only_http = [
            ("http-reply", self.http_reply.is_some()),
            ("http-field", !self.http_field.is_empty()),
            ("http-form", self.http_form),
            ("http-get", self.http_get),
            ("header", !self.header.is_empty()),
            ("bearer-token", self.bearer_token.is_some()),
            ("bearer-token-file", self.bearer_token_file.is_some()),
            ("username", self.username.is_some()),
            ("password", self.password.password.is_some()),
            ("password-file", self.password.password_file.is_some()),
            ("read-password", self.password.read_password),
            ("cache", self.cache.is_some()),
            ("cache-on-error", self.cache_on_error.is_some()),
        ];
        refuse_given(&only_http, "--http")?;
        let Trust::Mqtt(mqtt) = trust else {
            let for_both = [
                ("target-ca-file", self.target_ca_file.is_some()),
                ("target-cert-file", self.target_cert_file.is_some()),
                ("target-key-file", self.target_key_file.is_some()),
                ("timeout", self.timeout.is_some()),
                ("allow-slash-in-names", self.allow_slash_in_names.is_some()),
            ];
            return refuse_given(&for_both, "--http or --mqtt");
        };
        let fields = (
            &mut mqtt.url,
            &mut mqtt.tls,
            &mut mqtt.timeout,
            &mut mqtt.allow_slash_in_names,
        );
        self.change_server("mqtt", fields, changes)
    }

    fn change_request(&self, http: &mut HttpTrust, changes: &mut Changes) -> Result<(), Error> {
        for (option, request, is_given) in [
            ("http-form", Request::PostForm, self.http_form),
            ("http-get", Request::Get, self.http_get),
        ] {
            let was_used = http.request() == request;
            let mut is_used = was_used;
            changes.set(
                (option, "http.request"),
                &mut is_used,
                changes::switch(is_given),
            )?;
            if is_used != was_used {
                http.set_request(if is_used { request } else { Request::PostJson });
            }
        }
        let reply = self.http_reply.map(|format| match format {
            ReplyFormat::Emqx => Reply::Emqx,
            ReplyFormat::Status => Reply::Status,
            ReplyFormat::Json => Reply::Json,
            ReplyFormat::Text => Reply::Text,
        });
        changes.set(
            ("http-reply", "http.reply"),
            &mut http.reply,
            reply.map(i32::from),
        )?;
        changes.set(
            ("http-field", "http.fields"),
            &mut http.fields,
            changes::list(&self.http_field),
        )?;
        changes.set(
            ("cache", "http.cache"),
            &mut http.cache,
            self.cache.map(Some),
        )?;
        changes.set(
            ("cache-on-error", "http.cache_on_error"),
            &mut http.cache_on_error,
            self.cache_on_error.map(Some),
        )
    }

    fn change_credentials(&self, http: &mut HttpTrust, changes: &mut Changes) -> Result<(), Error> {
        changes.set(("header", "http.headers"), &mut http.headers, None)?;
        // Values cannot be read back, so each header has a path of its own.
        for (name, value) in secrets::headers(&self.header)? {
            changes.add_path(&format!("http.headers.{name}"));
            http.headers
                .retain(|own, _| !own.eq_ignore_ascii_case(&name));
            http.headers.insert(name, value);
        }
        let token = secret(
            ("bearer-token", self.bearer_token.as_ref()),
            ("bearer-token-file", self.bearer_token_file.as_deref()),
        )?;
        changes.set(
            ("bearer-token", "http.bearer_token"),
            &mut http.bearer_token,
            token,
        )?;
        changes.set(
            ("username", "http.username"),
            &mut http.username,
            self.username.clone(),
        )?;
        changes.set(
            ("password", "http.password"),
            &mut http.password,
            self.password.read()?,
        )
    }

    /// `kind` is `http` or `mqtt`.
    fn change_server(
        &self,
        kind: &str,
        (url, tls, timeout, allows_slash): ServerFields<'_>,
        changes: &mut Changes,
    ) -> Result<(), Error> {
        type Read = fn(&Path) -> Result<String, iot::Error>;
        let read = |file: &Option<PathBuf>, read: Read| {
            let text = |file| {
                in_place_of_file(file)
                    .map_or_else(|| read(file), |reference| Ok(reference.to_owned()))
            };
            file.as_deref().map(text).transpose()
        };
        let path = |field: &str| format!("{kind}.{field}");
        let given = self.http.as_ref().or(self.mqtt.as_ref());
        changes.set(
            (kind, &path("url")),
            url,
            given.map(|url| url.reveal().to_owned()),
        )?;
        changes.set(
            ("timeout", &path("timeout")),
            timeout,
            self.timeout.map(Some),
        )?;
        changes.set(
            ("allow-slash-in-names", &path("allow_slash_in_names")),
            allows_slash,
            self.allow_slash_in_names.map(Some),
        )?;
        let tls = tls.get_or_insert_default();
        let ca = self
            .target_ca_file
            .as_deref()
            .map(certificates)
            .transpose()?;
        let certificate = read(&self.target_cert_file, certificates)?;
        let key = read(&self.target_key_file, private_key)?;
        changes.set(
            ("target-ca-file", &path("tls.ca_certificate")),
            &mut tls.ca_certificate,
            ca,
        )?;
        changes.set(
            ("target-cert-file", &path("tls.client_certificate")),
            &mut tls.client_certificate,
            certificate,
        )?;
        changes.set(
            ("target-key-file", &path("tls.client_key")),
            &mut tls.client_key,
            key,
        )
    }
}

impl PasswordSource {
    fn read(&self) -> Result<Option<String>, Error> {
        if self.read_password {
            return Ok(Some(secrets::read()?.secret.reveal().to_owned()));
        }
        secret(
            ("password", self.password.as_ref()),
            ("password-file", self.password_file.as_deref()),
        )
    }
}

pub(super) async fn test(session: &Session<'_>, flags: &TestFlags) -> Result<(), Error> {
    let password = flags.password.read()?;
    let password = password.ok_or_else(|| {
        Error::Usage("expected --read-password, --password-file or --password".into())
    })?;
    let space = flags.space.resolve(session).await?;
    let request = TestIssuerRequest {
        space_id: space.id.clone(),
        name: flags.name.clone(),
        username: flags.username.clone().unwrap_or_default(),
        password,
        client_id: flags.client_id.clone().unwrap_or_default(),
    };
    let response = session.api().query(ACCESS, "TestIssuer", &request).await;
    let response: TestIssuerResponse =
        response.map_err(|error| space.with_list_hint(error, "issuer"))?;
    show::one(session, &response, &response.rules)?;
    match response.decision() {
        Decision::Accepted => Ok(()),
        Decision::Refused => Err(Error::Denied),
        Decision::Failed | Decision::Unspecified => Err(Error::refused(
            "the issuer gave no answer",
            "clients get CONNACK 3 until it does",
        )),
    }
}

/// Only the certificates of a file, so that a private key in it is never sent.
pub(super) fn certificates(path: &Path) -> Result<String, iot::Error> {
    let certificates =
        pem::certificates_of_file(path).map_err(|error| iot::Error::Certificate {
            path: path.to_owned(),
            why: error.to_string(),
        })?;
    Ok(pem::write_certificates(&certificates))
}

fn private_key(path: &Path) -> Result<String, iot::Error> {
    let key = pem::key_of_file(path).map_err(|error| iot::Error::FlagFile {
        flag: "target-key-file",
        why: error.to_string(),
    })?;
    Ok(pem::write_key(&key))
}

/// A secret that is given in a flag, or in the file of another one.
fn secret(
    (flag, given): (&str, Option<&Secret>),
    (file_flag, file): (&'static str, Option<&Path>),
) -> Result<Option<String>, Error> {
    if let Some(reference) = file.and_then(in_place_of_file) {
        return Ok(Some(reference.to_owned()));
    }
    if let Some(file) = file {
        return Ok(Some(secrets::of_file(file_flag, file)?.reveal().to_owned()));
    }
    match given.map(Secret::reveal) {
        // What a variable that is not set leaves behind.
        Some(text) if text.is_empty() || text.starts_with("--") => Err(Error::Usage(format!(
            "--{flag} is empty or followed by an option; expected a value, or --{file_flag}"
        ))),
        text => Ok(text.map(str::to_owned)),
    }
}

pub(super) fn refuse_given(flags: &[(&str, bool)], needed: &str) -> Result<(), Error> {
    let given = flags.iter().find(|(_, is_given)| *is_given);
    given.map_or(Ok(()), |(flag, _)| {
        Err(Error::Usage(format!("--{flag} needs {needed}")))
    })
}

fn field(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        Some((name, template)) if !name.is_empty() && !template.is_empty() => {
            Ok((name.to_owned(), template.to_owned()))
        }
        _ => Err("expected NAME=TEMPLATE in single quotes, such as 'user=${username}'"),
    }
}

fn parse_duration(text: &str) -> Result<prost_types::Duration, &'static str> {
    let parsed = duration::parse(text).or((text == "0").then_some(Duration::ZERO));
    let parsed = parsed.and_then(|parsed| parsed.try_into().ok());
    parsed.ok_or("expected a duration such as 500ms, 10s or 1m30s")
}
