//! `mainstay console`: prints a link that opens the console signed in.

use std::path::Path;

use mainstay_api::console;
use mainstay_client::{
    api::{self, ApiClient},
    output::Printer,
    record,
};
use mainstay_proto::{
    mainstay::v1::{Caller, GetCallerRequest},
    yandex::cloud::iam::v1::{
        CreateIamTokenRequest, CreateIamTokenResponse, create_iam_token_request::Identity,
    },
};
use mainstay_server::runtime::{causes::WithCauses, logging};
use tonic::Code;

use crate::commands::{
    cli::{Failure, target::Target},
    console_proxy,
    serve::Signals,
    socket,
};

#[derive(Debug, clap::Args)]
pub(super) struct Console {
    /// With --data, the loopback port to serve on (default: a free port).
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    #[command(flatten)]
    target: Target,
}

pub(super) async fn run(options: &Console, printer: &Printer) -> Result<(), Failure> {
    match (options.target.data()?, options.port) {
        (Some(data), port) => serve(data, port.unwrap_or_default(), printer).await,
        (None, Some(_)) => Err(api::Error::Usage("--port needs --data".to_owned()).into()),
        (None, None) => link_to_api(&options.target, printer).await,
    }
}

async fn serve(data: &Path, port: u16, printer: &Printer) -> Result<(), Failure> {
    let mut signals = Signals::catch().map_err(Failure::Signals)?;
    socket::running_node(data).await?;
    let link = console_proxy::start(data, port).await?;
    signals.hold_end();
    print(&link, printer)?;
    logging::plain_line("The link signs in as an admin of all folders, and works until Ctrl-C.");
    let mut terminal = signals.clone();
    tokio::select! {
        _ = signals.end() => {}
        () = terminal.terminal_gone() => {}
    }
    Ok(())
}

async fn link_to_api(target: &Target, printer: &Printer) -> Result<(), Failure> {
    let (settings, client) = (target.settings()?, target.client().await?);
    let origin = format!("https://{}", settings.address(api::API_PORT)?);
    let caller = client.query(
        "mainstay.v1.TokenService",
        "GetCaller",
        &GetCallerRequest {},
    );
    let Caller { role, .. } = caller.await?;
    let (token, note) = match short_lived(&client, settings.token()?.reveal()).await {
        Ok(token) => (
            Some(token),
            format!("The link signs in with the role {role}, and expires within 12 hours."),
        ),
        // Without a quorum no token can be created, but the console still shows the nodes.
        Err(error) => (
            None,
            format!(
                "warning: sign in with your token; no short-lived one could be created: {}",
                WithCauses(&error)
            ),
        ),
    };
    print(&console::link(&origin, token.as_deref()), printer)?;
    logging::plain_line(&note);
    Ok(())
}

/// Links end up in terminals and browser histories, so they never contain a long-lived token.
async fn short_lived(client: &ApiClient, token: &str) -> Result<String, api::Error> {
    let request = CreateIamTokenRequest {
        identity: Some(Identity::YandexPassportOauthToken(token.to_owned())),
    };
    let service = "yandex.cloud.iam.v1.IamTokenService";
    match client.query(service, "Create", &request).await {
        Ok(CreateIamTokenResponse { iam_token, .. }) => Ok(iam_token),
        // GetCaller has accepted the token, so it is refused because it is short-lived itself.
        Err(error) if error.code() == Some(Code::Unauthenticated) => Ok(token.to_owned()),
        Err(error) => Err(error),
    }
}

fn print(link: &str, printer: &Printer) -> Result<(), Failure> {
    Ok(printer.report(record!(url = link), &format!("{link}\n"))?)
}
