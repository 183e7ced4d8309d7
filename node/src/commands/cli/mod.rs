//! The command line: parses arguments, calls one module, prints, and turns errors into exit codes.
//!
//! Exit codes: 0 done, 1 failed, 2 wrong usage, 3 `cluster verify` could not check all members. Errors go to standard error with their whole chain.

mod apply;
mod args;
mod backup;
mod backup_args;
mod can_restart;
mod client_flags;
mod console;
mod data_directory;
#[cfg(test)]
mod help_test;
mod invite;
mod log_level;
mod members;
mod move_clients;
mod recover;
mod recover_group;
mod reports;
mod serve_args;
mod skip_damaged;
mod status;
mod target;
mod token;
mod tree;
mod verify;
mod watch;

use std::{
    collections::BTreeMap,
    io::ErrorKind,
    path::{Path, PathBuf},
    process::ExitCode,
};

use mainstay_client::{
    access, api, boxed, fleet,
    iot::{self, IotCommand},
    mosquitto,
    output::{self, Printer},
};
use mainstay_proto::{
    internal::v1::MeasureLogRequest,
    mainstay::v1::{FinalizeClusterRequest, ListUsageRequest, SkipDamagedRequest, UsageOrder},
};
use mainstay_server::{
    config,
    runtime::{causes::WithCauses, logging},
};

use crate::commands::{
    authority::{self, KeyType},
    certify::certify,
    cli::args::{Arguments, ClusterCommand, Command, ConfigCommand, NodeCommand},
    console_proxy, dev,
    serve::{self, Signals},
    socket,
};

const FAILED: u8 = 1;
/// As the parser's own errors.
const USAGE: u8 = 2;
const UNCHECKED: u8 = 3;

pub fn main() -> ExitCode {
    let code = match run(Arguments::parse_or_exit()) {
        Ok(()) => ExitCode::SUCCESS,
        // Whoever reads has read enough: `mainstay iot device list | head`.
        Err(error) if error.is_closed_pipe() => ExitCode::FAILURE,
        Err(Failure::Reported) => ExitCode::FAILURE,
        Err(error) => {
            logging::plain_line(&format!("mainstay: {error:#}"));
            ExitCode::from(match error {
                Failure::Unchecked(_) => UNCHECKED,
                _ if error.is_usage() => USAGE,
                _ => FAILED,
            })
        }
    };
    logging::flush();
    code
}

fn run(arguments: Arguments) -> Result<(), Failure> {
    let printer = arguments.printer();
    match arguments.command {
        Command::Dev(options) => {
            let signals = Signals::catch().map_err(Failure::Signals)?;
            // Each node logs for itself; this is the parent's own, or that of a node in the foreground.
            logging::start(&config::Log::default())?;
            Ok(dev::run(&options.into(), signals)?)
        }
        Command::Serve(options) => {
            let signals = Signals::catch().map_err(Failure::Signals)?;
            let (environment, exit_with_stdin) = (environment(), options.exit_with_stdin);
            let (config, file_warning) = options.configuration(&environment)?;
            logging::start(&config.log)?;
            for warning in config
                .warnings(&environment)
                .into_iter()
                .chain(file_warning)
            {
                tracing::warn!("{warning}");
            }
            Ok(serve::run(
                config,
                serve::Options { exit_with_stdin },
                signals,
            )?)
        }
        Command::Config {
            command: ConfigCommand::Check { file, set },
        } => check_configuration(&file, &set, &printer),
        Command::Config {
            command:
                ConfigCommand::Certs {
                    out,
                    names,
                    key_type,
                },
        } => make_certificates(&out, &names, key_type, &printer),
        Command::Console(options) => block_on(Box::pin(console::run(&options, &printer)))?,
        Command::Cluster {
            command:
                ClusterCommand::Status {
                    target,
                    watch: true,
                },
        } => watch::watch(&target, &printer),
        Command::Cluster {
            command: ClusterCommand::Status { target, .. },
        } => Ok(status::print(&block_on(target.status())??, &printer)?),
        Command::Cluster {
            command: ClusterCommand::CanRestart(options),
        } => block_on(can_restart::run(&options, &printer))?,
        Command::Cluster {
            command: ClusterCommand::LogLevel(options),
        } => block_on(log_level::run(options, &printer))?,
        Command::Cluster {
            command: ClusterCommand::Verify { data },
        } => verify::run(&data_directory::or_packaged(data)?, &printer),
        Command::Cluster {
            command: ClusterCommand::SkipDamaged { data, dry_run },
        } => skip_damaged::run(
            &data_directory::or_packaged(data)?,
            SkipDamagedRequest { dry_run },
            &printer,
        ),
        Command::Cluster {
            command: ClusterCommand::Finalize { target },
        } => {
            let done = block_on(target.call_released("Finalize", &FinalizeClusterRequest {}))??;
            reports::finalized(&done, &printer)?;
            if done.now >= done.newest {
                // It has risen for good, whatever came after.
                done.held_by
                    .iter()
                    .for_each(|note| logging::plain_line(note));
                return Ok(());
            }
            Err(Failure::Held {
                level: done.newest,
                held_by: done.held_by.join("\n"),
            })
        }
        Command::Cluster {
            command:
                ClusterCommand::Usage {
                    target,
                    folder,
                    sort,
                    limit,
                },
        } => {
            let request = ListUsageRequest {
                folder_id: folder.unwrap_or_default(),
                limit,
                order: UsageOrder::from(sort).into(),
            };
            let usage = block_on(target.usage(&request))??;
            Ok(reports::usage(&usage, &printer)?)
        }
        Command::Cluster {
            command: ClusterCommand::RecoverGroup(options),
        } => block_on(recover_group::run(&options, &printer))?,
        Command::Node {
            command: NodeCommand::Evacuate(options),
        } => block_on(members::evacuate(options, &printer))?,
        Command::Cluster {
            command: ClusterCommand::Recover(options),
        } => recover::run(&options, &printer),
        Command::Cluster {
            command:
                ClusterCommand::MeasureLog {
                    data,
                    seconds,
                    bytes,
                    in_flight,
                },
        } => {
            let request = MeasureLogRequest {
                seconds,
                bytes,
                in_flight,
            };
            let measured = block_on(async {
                let node = socket::running_node(&data).await?;
                socket::measure_log(&node, request).await
            })??;
            Ok(reports::measured(&measured, request, &printer)?)
        }
        Command::Cluster {
            command: ClusterCommand::Rebalance(options),
        } => block_on(move_clients::rebalance(options, &printer))?,
        Command::Node {
            command: NodeCommand::Leave(options),
        } => block_on(members::leave(&options, &printer))?,
        Command::Node {
            command: NodeCommand::Drain(options),
        } => block_on(move_clients::drain(options, &printer))?,
        Command::Node {
            command: NodeCommand::Undrain(options),
        } => block_on(move_clients::undrain(&options))?,
        Command::Cluster {
            command: ClusterCommand::Remove { member, target },
        } => block_on(members::remove(member, &target, &printer))?,
        Command::Cluster {
            command: ClusterCommand::Invite(invitation),
        } => {
            let status = match (&invitation.data, data_directory::configured()) {
                (Some(data), _) => Some(block_on(socket::status_any(data))??),
                // The command also works without a member on this machine.
                (None, Ok(Some(data))) => block_on(socket::status_any(&data))?.ok(),
                (None, _) => None,
            };
            invite::run(&invitation, status.as_ref(), &printer)
        }
        Command::Node {
            command: NodeCommand::Seed { data, file },
        } => {
            let toml = mainstay_files::text::read(&file).map_err(|source| Failure::File {
                path: file.display().to_string(),
                source,
            })?;
            let seeded = block_on(socket::seed_any(&data, &toml))??;
            let warnings = [
                socket::name_warnings(&seeded),
                socket::route_warnings(&seeded),
                socket::SeedFile::parse(&toml)
                    .map_or_else(|_| Vec::new(), |seed| socket::access_warnings(&seed)),
            ];
            for warning in warnings.concat() {
                logging::plain_line(&format!("warning: {warning}"));
            }
            Ok(reports::seeded(&seeded, &printer)?)
        }
        Command::Apply(options) => block_on(Box::pin(apply::run(&options, &printer)))?,
        Command::User { remote, command } => {
            call_access(&access::Command::User(command), remote, &printer)
        }
        Command::Role { remote, command } => {
            call_access(&access::Command::Role(command), remote, &printer)
        }
        Command::Issuer { remote, command } => {
            call_access(&access::Command::Issuer(command), remote, &printer)
        }
        Command::Route { remote, command } => {
            call_access(&access::Command::Route(command), remote, &printer)
        }
        Command::Status(target) => block_on(Box::pin(status::overview(&target, &printer)))?,
        Command::Logs { options, remote } => call_api(remote, async |remote| {
            boxed::logs(&options, remote, &printer).await
        }),
        Command::Pub { options, remote } => Ok(block_on(boxed::publish(*options, remote))??),
        Command::Sub { options, remote } => {
            Ok(block_on(boxed::subscribe(*options, remote, &printer))??)
        }
        Command::Client { remote, command } => {
            call_concise(&IotCommand::Client { command }, remote, &printer)
        }
        Command::Topic { remote, command } => {
            call_concise(&IotCommand::Topic { command }, remote, &printer)
        }
        Command::Stream { remote, command } => {
            call_concise(&IotCommand::Stream { command }, remote, &printer)
        }
        Command::Group { remote, command } => {
            call_concise(&IotCommand::Group { command }, remote, &printer)
        }
        Command::Integration { remote, command } => {
            call_concise(&IotCommand::Integration { command }, remote, &printer)
        }
        Command::Broker { remote, command } => {
            call_iot(&IotCommand::Broker { command }, remote, &printer)
        }
        Command::Iot { remote, command } => call_iot(&command, remote, &printer),
        Command::Import {
            remote,
            options,
            from_mosquitto,
        } if from_mosquitto.is_given()
            || (options.dir == Path::new("mosquitto") && !options.dir.exists()) =>
        {
            call_api(remote, async |remote| {
                boxed::import_mosquitto(&options, &from_mosquitto, remote, &printer).await
            })
        }
        Command::Import {
            remote, options, ..
        } => call_api(remote, async |remote| {
            boxed::import(&options, remote, &printer).await
        }),
        Command::Top { remote, options } => call_api(remote, async |remote| {
            boxed::top(&options, remote, &printer).await
        }),
        Command::Export { remote, options } => call_api(remote, async |remote| {
            boxed::export(&options, remote, &printer).await
        }),
        Command::Completions { shell } => {
            let mut command = Arguments::tree();
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut command, "mainstay", &mut script);
            Ok(printer.raw(&script)?)
        }
        Command::Backup { command } => backup::run(command, &printer),
        Command::Token { command } => block_on(token::run(command, &printer))?,
    }
}

/// All variables that are text. No name of ours is anything else, and a value that is not is read as well as it can be.
fn environment() -> BTreeMap<String, String> {
    let variables = std::env::vars_os();
    let texts = variables.filter_map(|(name, value)| {
        Some((
            name.into_string().ok()?,
            value.to_string_lossy().into_owned(),
        ))
    });
    texts.collect()
}

/// Files that are not here may be on the machine that the configuration is for.
fn check_configuration(file: &Path, set: &[String], printer: &Printer) -> Result<(), Failure> {
    let environment = environment();
    let (config, missing, file_warning) = serve_args::to_check(file, &environment, set)?;
    let files = serve::FileProblems::of(&config);
    if !files.unusable.is_empty() {
        return Err(serve::Error::Files(files.unusable).into());
    }
    let mut text = format!("{} is a valid configuration\n", file.display());
    for missing in missing {
        text += &format!("note: {missing} must still be given to serve, here or as environment\n");
    }
    let mut warnings = config.warnings(&environment);
    warnings.extend(file_warning);
    for warning in [warnings, files.unreadable, files.doubtful].concat() {
        text += &format!("warning: {warning}\n");
    }
    Ok(printer.raw(text.as_bytes())?)
}

/// Writes `server/` and `peer/` with a CA, a certificate and a key each; what is there already is kept.
fn make_certificates(
    out: &Path,
    names: &[String],
    key_type: Option<KeyType>,
    printer: &Printer,
) -> Result<(), Failure> {
    let mut lacking = Vec::new();
    // Only nodes see the peer certificate.
    for (part, key_type) in [("server", key_type), ("peer", None)] {
        let folder = out.join(part);
        let certified = match certify(&folder, names, key_type) {
            Ok(certified) => certified,
            Err(
                error @ (authority::Error::Names { .. }
                | authority::Error::NamesWithoutCaKey { .. }),
            ) => {
                lacking.push(error.to_string());
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        for warning in certified.warnings {
            logging::plain_line(&format!("warning: {warning}"));
        }
        let said = if certified.is_new {
            format!(
                "wrote ca.crt, tls.crt and tls.key to {}\n",
                folder.display()
            )
        } else {
            format!("kept {}\n", folder.display())
        };
        printer.raw(said.as_bytes())?;
    }
    if lacking.is_empty() {
        return Ok(());
    }
    Err(Failure::Names(lacking.join("\n")))
}

fn call_access(
    command: &access::Command,
    flags: api::Flags,
    printer: &Printer,
) -> Result<(), Failure> {
    call_api(flags, async |flags| {
        boxed::access(command, flags, printer).await
    })
}

fn call_iot(command: &IotCommand, flags: api::Flags, printer: &Printer) -> Result<(), Failure> {
    let run = async |flags: &api::Flags| boxed::iot(command, flags, printer).await;
    if command.calls_api() {
        return call_api(flags, run);
    }
    Ok(block_on(run(&flags))??)
}

fn call_concise(command: &IotCommand, flags: api::Flags, printer: &Printer) -> Result<(), Failure> {
    call_api(flags, async |flags| {
        boxed::iot_concise(command, flags, printer).await
    })
}

/// Runs a command of the API client. With a data directory, it gets the directory of a running node and the cluster's folders.
fn call_api<E: Into<Failure>>(
    mut flags: api::Flags,
    command: impl AsyncFnOnce(&api::Flags) -> Result<(), E>,
) -> Result<(), Failure> {
    block_on(Box::pin(async {
        let settings = api::Settings::load(&flags)?;
        if let Some(data) = settings.data() {
            flags.local_node = Some(socket::running_node(data).await?);
            if settings.folder_if_any().is_none() {
                let client = api::ApiClient::connect(&api::Settings::load(&flags)?)?;
                flags.local_folders = Some(client.folders().await?);
            }
        }
        command(&flags).await.map_err(Into::<Failure>::into)
    }))?
}

fn block_on<T>(future: impl Future<Output = T>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(Failure::Runtime)?;
    let done = runtime.block_on(future);
    // A search for a name that nobody answers would hold the program up.
    runtime.shutdown_background();
    Ok(done)
}

/// For backups and recovery, where a second thread reads and writes the contents of queued messages.
fn storage_runtime() -> Result<tokio::runtime::Runtime, Failure> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).enable_all().build();
    runtime.map_err(Failure::Runtime)
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    /// A new node cannot be invited like this.
    #[error("{0}")]
    Invitation(String),
    #[error("{}", WithCauses(.0))]
    Config(#[from] config::Error),
    #[error("{}", WithCauses(.0))]
    Telemetry(#[from] mainstay_server::runtime::logging::Error),
    #[error("{}", WithCauses(.0))]
    App(#[from] serve::Error),
    #[error("{}", WithCauses(.0))]
    Dev(#[from] dev::Error),
    #[error("{}", WithCauses(.0))]
    Backup(#[from] crate::commands::backup::Error),
    #[error("{}", WithCauses(.0))]
    Certificates(#[from] authority::Error),
    #[error("{0}")]
    Names(String),
    #[error("{}", WithCauses(.0))]
    Local(#[from] socket::Error),
    #[error("{}", WithCauses(.0))]
    Console(#[from] console_proxy::Error),
    #[error("{0}")]
    Refused(String),
    /// The output already says why.
    #[error("the check failed")]
    Reported,
    #[error("the cluster cannot use feature level {level} yet:\n{held_by}")]
    Held { level: u32, held_by: String },
    #[error("{0}")]
    Inconsistent(String),
    #[error("no difference was found, but these members were not checked: {0}")]
    Unchecked(String),
    #[error("reading {path}: {source}")]
    File {
        path: String,
        source: std::io::Error,
    },
    #[error("the drain was canceled by `mainstay node undrain`, or the node was restarted")]
    Undrained,
    #[error("listening for signals: {0}")]
    Signals(std::io::Error),
    #[error("starting the runtime: {0}")]
    Runtime(std::io::Error),
    #[error("there is no {}; --config names the configuration of this node, for its certificates", path.display())]
    NoConfiguration { path: PathBuf },
    #[error("nothing was changed: {0}")]
    NotConfirmed(&'static str),
    #[error("reading the confirmation: {0}")]
    Typed(std::io::Error),
    #[error("{}", WithCauses(.0))]
    Output(#[from] output::Error),
    #[error("{}", WithCauses(.0))]
    Api(#[from] api::Error),
    #[error("{}", WithCauses(.0))]
    Iot(#[from] iot::Error),
    #[error("{}", WithCauses(.0))]
    Access(#[from] access::Error),
    #[error("{}", WithCauses(.0))]
    Fleet(#[from] fleet::Error),
    #[error("{}", WithCauses(.0))]
    Mosquitto(#[from] mosquitto::Error),
}

impl Failure {
    fn is_usage(&self) -> bool {
        match self {
            Self::Api(error) => error.is_usage(),
            Self::Iot(error) => error.is_usage(),
            Self::Access(error) => error.is_usage(),
            Self::Fleet(error) => error.is_usage(),
            Self::Mosquitto(error) => error.is_usage(),
            _ => false,
        }
    }

    /// Whether nobody reads standard output any more. A connection to a server that broke is something else.
    fn is_closed_pipe(&self) -> bool {
        match self {
            Self::Output(error)
            | Self::Iot(iot::Error::Output(error))
            | Self::Access(
                access::Error::Output(error) | access::Error::Iot(iot::Error::Output(error)),
            )
            | Self::Mosquitto(mosquitto::Error::Output(error))
            | Self::Fleet(fleet::Error::Output(error)) => error.is_closed_pipe(),
            Self::Dev(dev::Error::Output(error)) => error.kind() == ErrorKind::BrokenPipe,
            _ => false,
        }
    }
}
