//! `logs` against the server in memory.

use std::time::Duration;

use clap::Parser;
use prost_reflect::{DynamicMessage, Value};

use super::{IotCommand, iot_test::ok, run};
use crate::{
    api::{
        fake::{Fake, time},
        pool,
    },
    output::{Format, Printer},
};

const REGISTRY: &str = "are00000000000000001";

#[derive(Parser)]
struct Line {
    #[command(subcommand)]
    command: IotCommand,
}

fn line(number: i64) -> DynamicMessage {
    let line = pool().get_message_by_name("mainstay.v1.LogLine").unwrap();
    let mut line = DynamicMessage::new(line);
    line.set_field_by_name("time", time(1_765_000_000 + number / 1_000, 0));
    line.set_field_by_name("level", Value::String("INFO".into()));
    line.set_field_by_name("message", Value::String(format!("line {number}")));
    line.set_field_by_name("resource_id", Value::String(REGISTRY.into()));
    line
}

/// What is printed of `old` lines, which the server gives in so many pages, and of one that is written when they were read.
async fn followed(limit: &str, old: i64, pages: usize) -> Vec<String> {
    let fake = Fake::start().await;
    fake.state().lines = (0..old).map(line).collect();
    let flags = fake.flags();
    let command = |words: &str| Line::try_parse_from(words.split(' ')).unwrap().command;
    let create = command("iot registry create r");
    let quiet = Printer::capturing(Format::Text, None);
    Box::pin(run(&create, &flags, &quiet)).await.unwrap();
    let follow = command(&format!(
        "iot registry logs {REGISTRY} --follow --limit {limit}"
    ));
    let printer = Printer::capturing(Format::Text, None);
    let printed = || String::from_utf8(printer.captured()).unwrap();
    let new_line = async {
        let answered = || {
            let state = fake.state();
            let calls = state.calls.iter();
            calls.filter(|(path, _)| path.ends_with("/ListLog")).count()
        };
        while answered() < pages {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        fake.state().lines.push(line(old));
        while !printed().contains(&format!("line {old}\n")) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        ended = Box::pin(run(&follow, &flags, &printer)) => panic!("{ended:?}"),
        came = tokio::time::timeout(Duration::from_secs(60), new_line) => came.unwrap(),
    }
    let printed = printed();
    let messages = printed
        .lines()
        .filter_map(|line| line.split("INFO ").nth(1));
    messages.map(str::to_owned).collect()
}

#[tokio::test]
async fn lines_that_the_limit_cuts_are_not_printed_later_either() {
    let (none, two) = tokio::join!(followed("0", 3, 2), followed("2", 1_100, 10));
    assert_eq!(none, ["line 3"]);
    assert_eq!(two, ["line 1098", "line 1099", "line 1100"]);
}

#[tokio::test]
async fn lines_that_are_alike_are_all_printed() {
    let fake = Fake::start().await;
    ok(&fake, "registry create r").await;
    let line = pool().get_message_by_name("mainstay.v1.LogLine").unwrap();
    let mut line = DynamicMessage::new(line);
    line.set_field_by_name("time", time(1_765_000_000, 1_000_000));
    line.set_field_by_name("message", Value::String("disconnected".into()));
    line.set_field_by_name("resource_id", Value::String("are00000000000000001".into()));
    fake.state().lines = vec![line; 3];
    assert_eq!(ok(&fake, "registry logs r").await.lines().count(), 3);
}
