//! What `dev` tells its user: a short screen with commands to paste, and a file with more examples.

use std::{env, fmt::Write, path::Path};

use crate::commands::dev::{
    manifest::{Manifest, Node},
    secrets::USER,
};

/// The file in the `dev` directory that holds [`examples`].
pub(super) const EXAMPLES_FILE: &str = "examples.txt";

/// The programs that the user's shell can run.
#[derive(Debug)]
pub(super) struct Programs {
    /// `mainstay`, or the path of this binary if the shell would not find it, as after `cargo run`.
    pub(super) mainstay: String,
    has_mosquitto_clients: bool,
}

impl Programs {
    pub(super) fn find() -> Self {
        let path = env::var_os("PATH").unwrap_or_default();
        let find = |name: &str| {
            let mut candidates = env::split_paths(&path).map(|directory| directory.join(name));
            candidates.find(|file| file.is_file())
        };
        let installed = find("mainstay").and_then(|file| file.canonicalize().ok());
        let own = env::current_exe().ok();
        let other = own.filter(|own| installed.as_ref() != Some(own));
        Self {
            mainstay: other.map_or_else(|| "mainstay".to_owned(), |own| quoted(&own)),
            has_mosquitto_clients: find("mosquitto_sub").and(find("mosquitto_pub")).is_some(),
        }
    }
}

/// The screen that is printed once the cluster is ready: at most 24 lines, also with nine nodes.
pub(super) fn screen(
    manifest: &Manifest,
    leader: &str,
    directory: &Path,
    logs: Option<&Path>,
    console: &str,
    programs: &Programs,
) -> String {
    let nodes = &manifest.nodes;
    // The clients avoid the node that the failover kills. With fewer than three nodes, the others would be no majority.
    let killed = nodes
        .iter()
        .find(|node| node.name == leader && nodes.len() >= 3);
    let others = Vec::from_iter(
        nodes
            .iter()
            .filter(|node| killed.is_none() || node.name != leader),
    );
    let (first, last) = (others[0], others[others.len() - 1]);
    let (count, subscriber, publisher) = match nodes.len() {
        1 => ("1 node".to_owned(), String::new(), String::new()),
        count => (
            format!("{count} nodes"),
            format!(" (to {})", last.name),
            format!(" (to {})", first.name),
        ),
    };
    let (subscribe, publish) = demo(manifest, first, last, programs);
    let mut text = format!(
        "Mainstay runs {count} on loopback; not for production. Ctrl-C stops it.

{table}
Subscribe in one terminal{subscriber}, then publish in another{publisher}:
  {subscribe}
  {publish}

",
        table = table(nodes),
    );
    let mut row = |label: &str, value: String| {
        let _ = writeln!(text, "{label:<12} {value}");
    };
    row("Console:", console.to_owned());
    if let Some(Node { pid, name, .. }) = killed {
        let kill = format!("kill -9 {pid}  # stops the leader {name}; then publish again");
        row("Failover:", kill);
    }
    let (mainstay, data) = (&programs.mainstay, quoted(directory));
    row("Status:", format!("{mainstay} status --data {data}"));
    row(
        "User:",
        match &manifest.user_password {
            Some(password) => format!("{USER}, with the password {password}"),
            None => format!(
                "{mainstay} user add NAME --broker {} --data {data}",
                manifest.broker.name
            ),
        },
    );
    row("Credentials:", quoted(&directory.join("dev.json")));
    let examples = quoted(&directory.join(EXAMPLES_FILE));
    row("Examples:", format!("{examples} (devices, TLS, API)"));
    if let Some(logs) = logs {
        row("Logs:", quoted(logs));
    }
    text
}

fn table(nodes: &[Node]) -> String {
    let line = |[name, pid, mqtt, mqtts, api, admin]: [&str; 6]| {
        format!("{name:<6}{pid:<9}{mqtt:<7}{mqtts:<10}{api:<7}{admin}\n")
    };
    let mut table = line(["NODE", "PID", "MQTT", "MQTT/TLS", "API", "METRICS"]);
    for node in nodes {
        let addresses = [&node.mqtt, &node.mqtts, &node.api, &node.admin];
        let [mqtt, mqtts, api, admin] = addresses.map(|address| port(address));
        table += &line([&node.name, &node.pid.to_string(), mqtt, mqtts, api, admin]);
    }
    table
}

/// A subscribe and a publish command for the demo broker, with the built-in client if Mosquitto's are not installed.
fn demo(manifest: &Manifest, from: &Node, to: &Node, programs: &Programs) -> (String, String) {
    let login = match &manifest.user_password {
        Some(password) => format!("-u {USER} -P {password}"),
        None => format!("-u {} -P {}", manifest.broker.id, manifest.broker.password),
    };
    let (filter, message) = ("-t 'demo/#'", "-t demo/hello -m world");
    let client = match programs.has_mosquitto_clients {
        true => "mosquitto_".to_owned(),
        false => format!("{} ", programs.mainstay),
    };
    // The host overrides an endpoint in the environment or a profile.
    let host = if programs.has_mosquitto_clients {
        ""
    } else {
        " -h localhost"
    };
    (
        format!(
            "{client}sub{host} -p {} {login} {filter} -v",
            port(&to.mqtt)
        ),
        format!(
            "{client}pub{host} -p {} {login} {message}",
            port(&from.mqtt)
        ),
    )
}

/// The contents of [`EXAMPLES_FILE`].
pub(super) fn examples(manifest: &Manifest, programs: &Programs) -> String {
    let Manifest {
        ca_file,
        api_token,
        folder_id,
        registry,
        device,
        nodes,
        ..
    } = manifest;
    // The first node leads a new cluster, so the printed failover kills it.
    let (first, last) = (
        &nodes[usize::from(nodes.len() >= 3)],
        &nodes[nodes.len() - 1],
    );
    let ca_file = quoted(Path::new(ca_file));
    format!(
        "Subscribe to a device's events as its registry (node {last_name}, TLS):
  mosquitto_sub -h localhost -p {last_port} --cafile {ca_file} -u {registry_id} -P {registry_password} -t '$devices/{device_id}/events' -q 1 -v

Publish an event as the device (node {first_name}, TLS):
  mosquitto_pub -h localhost -p {first_port} --cafile {ca_file} -u {device_id} -P {device_password} -t '$devices/{device_id}/events' -q 1 -m hello

Use the CLI with the admin token:
  export MAINSTAY_ENDPOINT={api} MAINSTAY_TOKEN={api_token} MAINSTAY_FOLDER_ID={folder_id}
  {mainstay} iot device list --full --ca {ca_file}

Call the API over HTTP or gRPC:
  curl --cacert {ca_file} -H 'Authorization: Bearer {api_token}' 'https://{api}/iot-devices/v1/registries?folderId={folder_id}'
  grpcurl -cacert {ca_file} -H 'Authorization: Bearer {api_token}' -d '{{\"registry_id\":\"{registry_id}\"}}' {api} yandex.cloud.iot.devices.v1.DeviceService/List

Read the metrics:
  curl http://{admin}/metrics
",
        mainstay = programs.mainstay,
        last_name = last.name,
        last_port = port(&last.mqtts),
        first_name = first.name,
        first_port = port(&first.mqtts),
        registry_id = registry.id,
        registry_password = registry.password,
        device_id = device.id,
        device_password = device.password,
        admin = first.admin,
        api = first.api,
    )
}

fn port(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(_, port)| port)
}

/// A path as one word of a shell command.
pub(super) fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = |c: char| c.is_alphanumeric() || "/._-+".contains(c);
    if text.chars().all(is_plain) {
        return text;
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::dev::secrets::Secrets;

    #[test]
    fn the_screen_fits_24_lines_and_shows_every_node() {
        let programs = Programs {
            mainstay: "mainstay".to_owned(),
            has_mosquitto_clients: true,
        };
        for count in 1..=9 {
            let secrets = Secrets::make(count, Some(1883)).unwrap();
            let pids: Vec<u32> = (4_194_000..).take(count.into()).collect();
            let manifest = Manifest::new("ca.crt".to_owned(), &secrets, &pids);
            let directory = Path::new("/tmp/it's here");
            let text = screen(
                &manifest,
                "n1",
                directory,
                Some(directory),
                "link",
                &programs,
            );
            assert!(text.lines().count() <= 24, "{text}");
            for (index, pid) in pids.iter().enumerate() {
                let row = format!("\nn{index}    {pid}  {}", 1883 + 10 * index);
                assert!(text.contains(&row), "{text}");
            }
            assert_eq!(text.contains("kill -9 4194001 "), count >= 3, "{text}");
            assert!(
                text.contains("user add NAME --broker demo-broker "),
                "{text}"
            );
            assert!(text.contains(r"--data '/tmp/it'\''s here'"), "{text}");
        }
    }
}
