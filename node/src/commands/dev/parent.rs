//! Starts nodes, waits until they are ready, seeds them, writes `dev.json`, and ends them again.

use std::{
    collections::BTreeMap,
    env,
    io::{self, Write},
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use mainstay_core::state::replica::FeatureLevel;
use mainstay_proto::mainstay::v1::{CreateTokenRequest, TokenGrant};
use mainstay_server::{config, runtime::logging};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    process::{Child, Command},
    time::{sleep, timeout},
};

use crate::commands::{
    console_proxy,
    dev::{
        Error,
        folder::Folder,
        lines::{self, Programs},
        node_logs::NodeLogs,
    },
    serve::{self, Signals},
    socket,
};

/// A cold machine needs a second or two; a loaded one much longer.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// A node drains within 10 s; after that it is killed.
const DRAIN_WITHIN: Duration = Duration::from_secs(12);
const LOG_FORMAT: &str = "MAINSTAY_LOG_FORMAT";

/// All nodes as children of this process.
pub(super) fn run_all(folder: &Folder, signals: &Signals) -> Result<(), Error> {
    runtime()?.block_on(async {
        let logs = NodeLogs::on_terminal(&folder.path);
        let mut children = Children::start(folder, logs.as_ref())?;
        let outcome = tokio::select! {
            outcome = serve_all(folder, &mut children, logs.as_ref()) => outcome,
            () = told_to_end(signals) => Ok(()),
        };
        if let Some(logs) = &logs {
            match outcome {
                Err(Error::Died { node, .. }) => logs.print_end(node),
                Err(Error::NotReady { .. }) => {
                    (0..folder.secrets.nodes).for_each(|node| logs.print_end(node));
                }
                _ => {}
            }
        }
        children.end().await;
        outcome
    })
}

/// SIGINT, SIGTERM, or the end of the terminal.
async fn told_to_end(signals: &Signals) {
    let (mut ended, mut terminal) = (signals.clone(), signals.clone());
    tokio::select! {
        _ = ended.end() => {}
        () = terminal.terminal_gone() => {}
    }
}

/// Never ends by itself once all are ready.
async fn serve_all(
    folder: &Folder,
    children: &mut Children,
    logs: Option<&NodeLogs>,
) -> Result<(), Error> {
    until_ready(folder, children).await?;
    socket::seed(&folder.node(0), &folder.secrets.seed()).await?;
    create_token(folder, &folder.node(0)).await?;
    let manifest = folder.write_manifest(&children.pids())?;
    let programs = Programs::find();
    let logs = logs.map(|logs| logs.directory.as_path());
    let console = console_proxy::start(&folder.path, 0).await?;
    let leader = socket::status(&folder.node(0)).await?.leader;
    let screen = lines::screen(&manifest, &leader, &folder.path, logs, &console, &programs);
    write!(io::stdout(), "{screen}").map_err(Error::Output)?;
    let data = lines::quoted(&folder.path);
    let dev = format!("{} dev --data {data}", programs.mainstay);
    loop {
        children.report_deaths(&dev).await;
    }
}

/// The token of `dev.json`, an admin's; nothing changes where it is there already.
async fn create_token(folder: &Folder, node: &Path) -> Result<(), Error> {
    let request = CreateTokenRequest {
        grant: Some(TokenGrant {
            role: "admin".to_owned(),
            folder_id: String::new(),
        }),
        name: "dev".to_owned(),
        secret: folder.secrets.api_token.clone(),
        expires_in_seconds: 0,
    };
    let ask = |client: socket::Client| async move { client.tokens().create(request).await };
    socket::call(node, ask).await?;
    Ok(())
}

async fn until_ready(folder: &Folder, children: &mut Children) -> Result<(), Error> {
    let deadline = Instant::now() + READY_WITHIN;
    // A new cluster serves for a moment before its feature level rises, and refuses users until then. An older one may
    // wait for `cluster finalize`.
    let level = match folder.is_new {
        true => FeatureLevel::NEWEST,
        false => FeatureLevel::FIRST,
    };
    for index in 0..folder.secrets.nodes {
        loop {
            let ready = socket::status(&folder.node(index))
                .await
                .is_ok_and(|status| status.ready && status.feature_level >= level.0);
            children.check_alive()?;
            // The answer may be that of an earlier process, on whose folder this child cannot start.
            let holder = serve::DataLock::holder(&folder.node(index));
            if ready && holder == children.pids().get(usize::from(index)).copied() {
                break;
            }
            if Instant::now() > deadline {
                return Err(Error::NotReady {
                    after: READY_WITHIN,
                });
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
    Ok(())
}

/// One node in this process; `dev.json` gets its new process ID once all nodes are ready.
pub(super) fn run_one(folder: Folder, index: u16, signals: Signals) -> Result<(), Error> {
    let config = config::load(&folder.node_config(index), &BTreeMap::new(), &[])?;
    std::thread::Builder::new()
        .name("dev-manifest".into())
        .spawn(move || {
            if let Err(error) = update_manifest(&folder, index) {
                tracing::warn!(error = %mainstay_server::runtime::causes::WithCauses(&error), "dev.json was not updated");
            }
        })
        .map_err(Error::Runtime)?;
    Ok(serve::run(config, serve::Options::default(), signals)?)
}

/// Enters this process as node `index` as soon as it answers; a file that was deleted is written anew once all
/// nodes are ready.
fn update_manifest(folder: &Folder, index: u16) -> Result<(), Error> {
    runtime()?.block_on(async {
        let deadline = Instant::now() + READY_WITHIN;
        // The answer may be that of the former process, for whose end this one waits.
        while serve::DataLock::holder(&folder.node(index)) != Some(std::process::id())
            || socket::status(&folder.node(index)).await.is_err()
        {
            if Instant::now() > deadline {
                return Err(Error::NotReady {
                    after: READY_WITHIN,
                });
            }
            sleep(Duration::from_millis(20)).await;
        }
        if folder.enter_pid(index, std::process::id())? {
            return Ok(());
        }
        for other in 0..folder.secrets.nodes {
            while !socket::status(&folder.node(other))
                .await
                .is_ok_and(|status| status.ready)
            {
                if Instant::now() > deadline {
                    return Err(Error::NotReady {
                        after: READY_WITHIN,
                    });
                }
                sleep(Duration::from_millis(50)).await;
            }
        }
        socket::seed_any(&folder.path, &folder.secrets.seed()).await?;
        create_token(folder, &socket::running_node(&folder.path).await?).await?;
        folder.write_manifest_of_running()
    })
}

fn runtime() -> Result<tokio::runtime::Runtime, Error> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(Error::Runtime)
}

/// The processes of the nodes. Each has a pipe from this process as standard input and ends when that closes,
/// so that none outlives its parent, however the parent ends.
#[derive(Debug)]
struct Children {
    children: Vec<Option<Child>>,
    pids: Vec<u32>,
}

impl Children {
    fn start(folder: &Folder, logs: Option<&NodeLogs>) -> Result<Self, Error> {
        let mut all = Self {
            children: Vec::new(),
            pids: Vec::new(),
        };
        for node in 0..folder.secrets.nodes {
            let spawn = |source| Error::Spawn { node, source };
            let mut command = Command::new(env::current_exe().map_err(spawn)?);
            if let Some(logs) = logs {
                // Text, as the node would write to the terminal.
                let format = env::var_os(LOG_FORMAT).unwrap_or_else(|| "text".into());
                command.env(LOG_FORMAT, format);
                command.stderr(logs.open(node).map_err(spawn)?);
            }
            let child = command
                .arg("serve")
                .arg("--exit-with-stdin")
                .arg("--config")
                .arg(folder.node_config(node))
                .stdin(Stdio::piped())
                .kill_on_drop(true)
                .spawn()
                .map_err(spawn)?;
            all.pids.push(child.id().unwrap_or_default());
            all.children.push(Some(child));
        }
        Ok(all)
    }

    fn pids(&self) -> Vec<u32> {
        self.pids.clone()
    }

    fn check_alive(&mut self) -> Result<(), Error> {
        for (node, child) in (0..).zip(&mut self.children) {
            if let Some(running) = child
                && let Ok(Some(status)) = running.try_wait()
            {
                *child = None;
                return Err(Error::Died {
                    node,
                    status: status.to_string(),
                });
            }
        }
        Ok(())
    }

    /// Waits for the next death and says so; never returns when all are gone. `dev` is the command for this directory.
    async fn report_deaths(&mut self, dev: &str) {
        loop {
            if let Err(death) = self.check_alive() {
                let Error::Died { node, status } = death else {
                    return;
                };
                logging::plain_line(&format!(
                    "node n{node} exited ({status}); to restart it:\n  {dev} --node {node}"
                ));
                return;
            }
            sleep(Duration::from_millis(200)).await;
        }
    }

    async fn end(&mut self) {
        for child in self.children.iter().flatten() {
            if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
                let _gone_already = kill_process(pid, Signal::TERM);
            }
        }
        let deadline = Instant::now() + DRAIN_WITHIN;
        for mut child in self.children.drain(..).flatten() {
            let left = deadline.saturating_duration_since(Instant::now());
            if timeout(left, child.wait()).await.is_err() {
                logging::plain_line("a node did not drain in time; killing it");
                let _gone_already = child.kill().await;
            }
        }
    }
}
