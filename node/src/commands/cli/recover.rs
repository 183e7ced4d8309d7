//! `mainstay cluster recover`: shows what a node has, asks for a confirmation, and says what to do next.

use std::{
    io,
    path::{Path, PathBuf},
};

use mainstay_client::{
    output::{Printer, Value, escape},
    record, size,
};
use mainstay_core::{
    state::{replica::Replica, spools::SpoolId},
    time::WallTime,
};
use mainstay_server::{
    cluster::raft::{FormerMember, LastHeard, Presence, Survivor},
    config,
    runtime::{kubernetes, logging, rfc3339, tasks::clock},
};

use crate::commands::{
    backup::{self, RecoveredNode},
    cli::{
        Failure,
        backup_args::{CONFIGURATION, RecoverOptions},
        environment, storage_runtime,
    },
};

const SECOND: i64 = 1_000_000_000;

pub(super) fn run(options: &RecoverOptions, printer: &Printer) -> Result<(), Failure> {
    let runtime = storage_runtime()?;
    if !options.dry_run
        && let Some(recovered) = backup::resume_recovery(&options.data)?
    {
        return show_recovered(&recovered, &[], options, printer);
    }
    let mut losses = Vec::new();
    let recovered = backup::recover(&options.data, runtime.handle(), |survivor| {
        if printer.is_text() {
            printer.raw(summary(survivor).as_bytes())?;
        }
        if !options.config.exists() {
            return Err(Failure::NoConfiguration {
                path: options.config.clone(),
            });
        }
        let config = config::load(&options.config, &environment(), &[])?;
        let members = runtime.block_on(backup::ask_others(survivor, &config))?;
        let heard = LastHeard::read(&options.data);
        if printer.is_text() {
            let lines = members.iter().map(|member| line(member, &heard));
            printer.raw(lines.collect::<String>().as_bytes())?;
        }
        backup::check_all_gone(&members, &options.lost)?;
        if options.dry_run {
            show_examined(survivor, &members, &heard, options, printer)?;
            return Ok(false);
        }
        backup::check_groups(survivor, &options.lost_group)?;
        losses = loss_lines(survivor);
        if !options.yes {
            confirm(survivor, options)?;
        }
        Ok::<_, Failure>(true)
    })?;
    match recovered {
        Some(recovered) => show_recovered(&recovered, &losses, options, printer),
        None => Ok(()),
    }
}

fn summary(survivor: &Survivor) -> String {
    let state = &survivor.state;
    let mut warnings = survivor.lost.as_ref().map_or_else(String::new, |how| {
        format!("warning: acknowledged data is missing here, and stays lost: {how}\n")
    });
    if survivor.missing_chunks > 0 {
        warnings += &format!(
            "warning: {} spool files are missing or truncated; copy them from `spools` of another former node before you \
             start this one, or their groups will wait for them\n",
            survivor.missing_chunks
        );
    }
    for line in loss_lines(survivor) {
        warnings += &format!("warning: {}\n", escape::text(&line));
    }
    let groups = survivor.groups.iter().map(|group| {
        let (id, nodes) = (group.id, group.nodes.join(", "));
        let found = match group.last {
            Some((term, index)) => format!("last entry: term {term}, index {}", index.0),
            None if group.has_partitions => format!("{} is missing", group.directory.display()),
            None => "it has no partitions, and is not needed".to_owned(),
        };
        format!("data group {id} (on {nodes}): {found}\n")
    });
    let groups: String = groups.collect();
    format!(
        "cluster {}, as {} has it\n\
         last entry: term {}, index {}\n\
         state: {} registries, devices, brokers and users, {} persistent sessions, {} retained messages, \
         {} shared subscription groups, {} spooled messages of groups and integrations{}\n{groups}{warnings}",
        survivor.cluster,
        survivor.name,
        survivor.term,
        survivor.index.0,
        state.catalog().iter().count(),
        state.persistent_sessions().len(),
        state.retained_count(),
        state.groups().len(),
        state.spools().backlog().messages,
        super::backup::of_streams(state.stream_messages()),
    )
}

/// Each loss of a data group, followed by what it costs each shared subscription and integration.
fn loss_lines(survivor: &Survivor) -> Vec<String> {
    let lines = survivor.losses.iter().flat_map(|loss| {
        let spools = loss.messages.iter().map(|(spool, messages)| {
            let owner = owner(&survivor.state, *spool);
            format!(
                "{owner} loses {messages} messages of data group {}",
                loss.group
            )
        });
        std::iter::once(loss.to_string()).chain(spools)
    });
    lines.collect()
}

fn owner(state: &Replica, spool: SpoolId) -> String {
    match (
        state.groups().get(spool),
        state.integrations().of_spool(spool),
    ) {
        (Some(group), _) => format!(
            "the group {} of {}",
            group.name.asked.as_str(),
            group.space.id()
        ),
        (_, Some(integration)) => format!(
            "the integration {} ({})",
            integration.settings.name, integration.id
        ),
        _ => "an unknown group or integration".to_owned(),
    }
}

fn line(member: &FormerMember, heard: &LastHeard) -> String {
    let (name, address) = (&member.node.name, &member.node.address);
    let last = match heard.of(name) {
        None => "it is not known when it was last heard".to_owned(),
        Some(time) => format!("last heard {}{}", rfc3339::text(time.0), ago(time)),
    };
    let now = match &member.presence {
        Presence::Gone(reason) | Presence::Runs(reason) | Presence::Unclear(reason) => {
            reason.as_str()
        }
        Presence::New => "a node with an empty data directory is there now, and will join",
    };
    format!("{name} at {address}: {last}; {now}\n")
}

fn ago(time: WallTime) -> String {
    let seconds = clock::wall().0.saturating_sub(time.0).div_euclid(SECOND);
    match seconds {
        // Somebody has set the clock.
        ..0 => String::new(),
        0..120 => format!(", {seconds} s ago"),
        120..7_200 => format!(", {} min ago", seconds / 60),
        7_200..172_800 => format!(", {} h ago", seconds / 3_600),
        _ => format!(", {} days ago", seconds / 86_400),
    }
}

fn show_examined(
    survivor: &Survivor,
    members: &[FormerMember],
    heard: &LastHeard,
    options: &RecoverOptions,
    printer: &Printer,
) -> Result<(), Failure> {
    let copy = match survivor.groups.is_empty() {
        true => "",
        false => {
            "   Choose the best directory of each data group by the same rule, and copy it to that node.\n"
        }
    };
    let text = format!(
        "\nNothing was changed. Next:\n\
         1. Run the same command on each other node whose disk is left.\n\
         2. Choose the node whose last entry has the highest term; of several, the one with the highest index.\n\
         {copy}3. On that node alone:\n\n    {}\n",
        command(options)
    );
    let others = Value::list(members, |FormerMember { node, .. }| {
        let last_heard = heard.of(&node.name).map(|time| rfc3339::text(time.0));
        record!(
            name = node.name.as_str(),
            address = node.address.as_str(),
            last_heard = last_heard
        )
    });
    let groups = Value::list(&survivor.groups, |group| {
        record!(group =>
            id = u64::from(group.id.0), nodes, has_partitions,
            term = group.last.map(|(term, _)| term), index = group.last.map(|(_, index)| index.0),
        )
    });
    let value = record!(survivor =>
        cluster_id = survivor.cluster.as_str(), node = survivor.name.as_str(), term, index = survivor.index.0, others = others,
        data_groups = groups, losses = loss_lines(survivor),
    );
    Ok(printer.report(value, &text)?)
}

/// The data folder without a slash at its end, so that another one beside it can be named after it.
fn data(options: &RecoverOptions) -> PathBuf {
    options.data.components().collect()
}

/// The command that recovers, as it has to be typed.
fn command(options: &RecoverOptions) -> String {
    let data = data(options);
    let mut command = format!("mainstay cluster recover --data {}", data.display());
    if options.config != Path::new(CONFIGURATION) {
        command += &format!(" --config {}", options.config.display());
    }
    for name in &options.lost {
        command += &format!(" --lost {name}");
    }
    for id in &options.lost_group {
        command += &format!(" --lost-group {id}");
    }
    command
}

fn confirm(survivor: &Survivor, options: &RecoverOptions) -> Result<(), Failure> {
    logging::plain_line(&format!(
        "\nThis makes a new cluster of what {} has. What only the other nodes had is lost for good, and they cannot come back as \
         members.\n\
         Make sure that they cannot start with their data: a majority of them would serve clients as the former cluster, beside this \
         one.\n\
         If the disk of another node is left, run this there first, and recover only the node whose last entry has the highest \
         term; of several, the one with the highest index:\n\n    {} --dry-run\n\n\
         To go on, type the ID of the cluster ({}):",
        survivor.name,
        command(options),
        survivor.cluster,
    ));
    let mut typed = String::new();
    io::stdin().read_line(&mut typed).map_err(Failure::Typed)?;
    match typed.trim() {
        id if id == survivor.cluster.as_str() => Ok(()),
        "" => Err(Failure::NotConfirmed(
            "no confirmation was entered; without a terminal, add --yes",
        )),
        _ => Err(Failure::NotConfirmed("that is not the ID of the cluster")),
    }
}

fn show_recovered(
    recovered: &RecoveredNode,
    losses: &[String],
    options: &RecoverOptions,
    printer: &Printer,
) -> Result<(), Failure> {
    let (data, former) = (data(options), recovered.former.display());
    let data = data.display();
    let value = record!(recovered =>
        new_cluster_id = recovered.cluster_id.as_str(), former_data = former.to_string(), former_bytes,
        losses = losses.to_vec(),
    );
    let text = format!(
        "\nrecovered: this node is the first of the new cluster {}\n\
         Its former log and snapshots ({}) are kept in {former}. Delete that directory when all is well.\n\n\
         Next:\n{}",
        recovered.cluster_id,
        size::text(recovered.former_bytes as f64),
        next_steps(&data.to_string(), kubernetes::is_pod()),
    );
    Ok(printer.report(value, &text)?)
}

/// What is left to do, which in a pod is done by Kubernetes.
fn next_steps(data: &str, is_pod: bool) -> String {
    if is_pod {
        return "Go on with step 5 of \"Recover in Kubernetes\" (node/docs/operate/kubernetes-operations.md#recover-in-kubernetes): keep the \
                volumes of all other pods, and delete their claims. Only then start the nodes.\n"
            .to_owned();
    }
    format!(
        "1. Make sure that no lost node can start with its data, also where it is only switched off: a majority of them would serve \
         clients as the former cluster, beside this one.\n\n\
         2. Start this node. It serves clients alone.\n\n    systemctl start mainstay\n\n\
         3. On each other machine, whether its disk is left or not: move the data directory of that node away, and start it with its \
         configuration and certificates. It joins as a new node and gets all data. If these are lost too, `mainstay cluster invite NAME \
         --ca-key FILE --data {data}` on this machine makes the certificate between nodes; take the rest from this node.\n\n    \
         systemctl stop mainstay\n    mv DIR DIR.former    # its own, not {data} of this node\n    systemctl start mainstay\n\n\
         4. See that all nodes are there:\n\n    mainstay cluster status --data {data}\n",
    )
}
