//! The commands as boxed futures, so that this crate compiles them.
//!
//! An `async fn` is compiled in the crate that polls it. In the unoptimized `mainstay`, its code would be several times as large.

use std::pin::Pin;

use crate::{
    access,
    api::Flags,
    fleet,
    iot::{self, IotCommand, LogFlags, Pub, Sub, TopFlags},
    mosquitto,
    output::Printer,
};

type Run<'a, E> = Pin<Box<dyn Future<Output = Result<(), E>> + 'a>>;

pub fn access<'a>(
    command: &'a access::Command,
    flags: &'a Flags,
    printer: &'a Printer,
) -> Run<'a, access::Error> {
    Box::pin(access::run(command, flags, printer))
}

pub fn iot<'a>(
    command: &'a IotCommand,
    flags: &'a Flags,
    printer: &'a Printer,
) -> Run<'a, iot::Error> {
    Box::pin(iot::run(command, flags, printer))
}

pub fn iot_concise<'a>(
    command: &'a IotCommand,
    flags: &'a Flags,
    printer: &'a Printer,
) -> Run<'a, iot::Error> {
    Box::pin(iot::run_concise(command, flags, printer))
}

pub fn logs<'a>(
    options: &'a LogFlags,
    flags: &'a Flags,
    printer: &'a Printer,
) -> Run<'a, iot::Error> {
    Box::pin(options.run(flags, printer))
}

pub fn top<'a>(
    options: &'a TopFlags,
    flags: &'a Flags,
    printer: &'a Printer,
) -> Run<'a, iot::Error> {
    Box::pin(iot::top(options, flags, printer))
}

pub fn publish(options: Pub, flags: Flags) -> Run<'static, iot::Error> {
    Box::pin(options.run(flags))
}

pub fn subscribe(options: Sub, flags: Flags, printer: &Printer) -> Run<'_, iot::Error> {
    Box::pin(options.run(flags, printer))
}

pub fn export<'a>(
    options: &'a fleet::Export,
    flags: &'a Flags,
    printer: &'a Printer,
) -> Run<'a, fleet::Error> {
    Box::pin(fleet::export(options, flags, printer))
}

pub fn import<'a>(
    options: &'a fleet::Import,
    flags: &'a Flags,
    printer: &'a Printer,
) -> Run<'a, fleet::Error> {
    Box::pin(fleet::import(options, flags, printer))
}

pub fn import_mosquitto<'a>(
    common: &'a fleet::Import,
    options: &'a mosquitto::Options,
    flags: &'a Flags,
    printer: &'a Printer,
) -> Run<'a, mosquitto::Error> {
    Box::pin(mosquitto::import(common, options, flags, printer))
}
