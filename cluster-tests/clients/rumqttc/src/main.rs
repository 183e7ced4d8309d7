//! rumqttc behind the line protocol of `../../adapters.py`: commands in, answers and messages out, a line each.

mod command;
mod session;
mod v4;
mod v5;

use std::{
    collections::HashMap,
    error::Error,
    io::{self, Write},
};

use serde_json::{Value, json};

use crate::{
    command::{Action, Command},
    session::Session,
};

fn main() -> Result<(), Box<dyn Error>> {
    let mut sessions = HashMap::new();
    for line in io::stdin().lines() {
        let Command { session, action } = serde_json::from_str(&line?)?;
        match carry_out(&mut sessions, session, action) {
            Ok(answer) => write(&json!({ "answer": answer })),
            Err(error) => write(&json!({ "error": error.to_string() })),
        }
    }
    Ok(())
}

fn carry_out(
    sessions: &mut HashMap<String, Session>,
    name: String,
    action: Action,
) -> Result<Value, Box<dyn Error>> {
    if let Action::Open(options) = action {
        let (session, answer) = Session::open(&name, &options)?;
        sessions.insert(name, session);
        return Ok(answer);
    }
    let session = sessions.get(&name).ok_or("there is no such session")?;
    match action {
        Action::Publish(message) => return Ok(session.publish(message)?.into()),
        Action::Close => session.close()?,
        Action::Open(_) => unreachable!("handled above"),
    }
    Ok(Value::Null)
}

/// Threads of sessions write too: a line goes out whole, under the lock of standard output.
fn write(line: &Value) {
    let mut out = io::stdout().lock();
    // Who reads has ended, and ends this process next.
    let _ = writeln!(out, "{line}").and_then(|()| out.flush());
}
