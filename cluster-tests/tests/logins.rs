//! What a node remembers of passwords: known after a kill, gone with the credential, and gone when it is turned off.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use cluster_tests::harness::{
    Connecting, DevCluster, Login, ServedCluster, http_get, mainstay, run_test, unexpected_lines,
    until, with_long_timeouts,
};

/// Devices with a password of their own.
const DEVICES: usize = 40;
/// The file is written every two seconds.
const WRITTEN_WITHIN: Duration = Duration::from_secs(20);
/// Credentials that are gone are looked for every ten.
const WIPED_WITHIN: Duration = Duration::from_secs(40);

fn device(number: usize) -> Login {
    Login {
        username: format!("aretestlogin{number:08}"),
        password: format!("Password-of-{number:04}"),
    }
}

fn seed(cluster: &ServedCluster) {
    let mut text = "[[registry]]\nname = \"logins\"\n".to_owned();
    for number in 0..DEVICES {
        let Login { username, password } = device(number);
        text += &format!(
            "[[registry.device]]\nid = \"{username}\"\nname = \"d{number}\"\npassword = \"{password}\"\n"
        );
    }
    let file = cluster.data(0).with_file_name("logins.toml");
    fs::write(&file, text).expect("the test's folder is writable");
    let mut command = Command::new(mainstay());
    command
        .args(["node", "seed", "--data"])
        .arg(cluster.data(0));
    let output = command.arg("--file").arg(&file).output();
    let output = output.expect("mainstay runs");
    assert!(output.status.success(), "{output:?}");
}

/// All devices log in once; gives how long that took.
async fn log_in(cluster: &ServedCluster) -> Duration {
    let begun = Instant::now();
    for number in 0..DEVICES {
        let login = device(number);
        let connecting = Connecting::new(&cluster.mqtt(0), &login, &login.username);
        connecting.open().await.expect("a right password gets in");
    }
    let took = begun.elapsed();
    let wrong = Login {
        password: device(1).password,
        ..device(0)
    };
    let refused = Connecting::new(&cluster.mqtt(0), &wrong, "wrong")
        .open()
        .await;
    assert!(refused.is_err(), "another's password is wrong");
    took
}

async fn remembered(admin: &str) -> usize {
    let metrics = http_get(admin, "/metrics").await;
    let metrics = metrics.expect("the node serves its metrics").body;
    let line = metrics
        .lines()
        .find_map(|line| line.strip_prefix("mainstay_passwords_remembered_total "));
    line.and_then(|number| number.trim().parse().ok())
        .expect("the metric is there")
}

fn file(data: &Path) -> PathBuf {
    data.join("remembered-passwords")
}

/// Entries in the file.
fn entries(data: &Path) -> usize {
    let bytes = fs::read(file(data)).unwrap_or_default();
    let entries = bytes.get(512..).unwrap_or_default().chunks(32);
    entries
        .filter(|entry| entry.iter().any(|byte| *byte != 0))
        .count()
}

#[test]
fn passwords_are_known_after_a_kill_whatever_the_file_went_through() {
    run_test(Duration::from_secs(120), async {
        let mut cluster = ServedCluster::start("logins", 1, &with_long_timeouts("")).await;
        seed(&cluster);
        let data = cluster.data(0);
        let first = log_in(&cluster).await;
        assert_eq!(remembered(&cluster.admin(0)).await, 0);
        until("all are in the file", WRITTEN_WITHIN, || async {
            (entries(&data) == DEVICES).then_some(())
        })
        .await;

        cluster.kill_node(0).await;
        cluster.start_node(0);
        cluster.ready(0, Duration::from_secs(60)).await;
        let second = log_in(&cluster).await;
        assert_eq!(remembered(&cluster.admin(0)).await, DEVICES);

        cluster.kill_node(0).await;
        fs::write(file(&data), b"damaged").expect("the test's folder is writable");
        cluster.start_node(0);
        cluster.ready(0, Duration::from_secs(60)).await;
        log_in(&cluster).await;
        assert_eq!(remembered(&cluster.admin(0)).await, 0);

        cluster.kill_node(0).await;
        let config = data.with_file_name("n0.toml");
        let text = fs::read_to_string(&config).expect("the node has read it");
        fs::write(&config, text + "[login]\nremember_passwords = false\n")
            .expect("the test's folder is writable");
        cluster.start_node(0);
        cluster.ready(0, Duration::from_secs(60)).await;
        assert!(!file(&data).exists(), "the file is removed");
        log_in(&cluster).await;
        assert_eq!(remembered(&cluster.admin(0)).await, 0);
        let unexpected = unexpected_lines(&cluster.logs(), &[]);
        assert!(unexpected.is_empty(), "{unexpected:#?}");
        println!("{DEVICES} logins one after the other: {first:.2?}, after a restart {second:.2?}");
    });
}

#[test]
fn an_entry_goes_with_its_password() {
    run_test(Duration::from_secs(120), async {
        let cluster = DevCluster::start_with_long_timeouts("forgotten", 1).await;
        let (dev, data) = (cluster.file().clone(), cluster.data().join("n0"));
        let (device, broker) = (dev.device.login(), dev.broker.login());
        for login in [&device, &broker] {
            let connecting = Connecting::new(&cluster.mqtt(0), login, "once");
            connecting.open().await.expect("a right password gets in");
        }
        until("both are in the file", WRITTEN_WITHIN, || async {
            (entries(&data) == 2).then_some(())
        })
        .await;
        let iot = |arguments: &[&str]| {
            let mut command = Command::new(mainstay());
            command.args(["iot", "device"]).args(arguments);
            command.args(["--endpoint", &dev.nodes[0].api, "--token", &dev.api_token]);
            let output = command.arg("--ca").arg(&dev.ca_file).output();
            let output = output.expect("mainstay runs");
            assert!(output.status.success(), "{output:?}");
        };
        iot(&["delete", "--id", &dev.device.id]);
        until("one is left in the file", WIPED_WITHIN, || async {
            (entries(&data) == 1).then_some(())
        })
        .await;
    });
}
