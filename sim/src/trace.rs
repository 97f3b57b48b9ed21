//! The trace of a run: log lines, clients' outcomes and the nemesis's steps, each with its simulated time and
//! host. Lines are hashed as they are written. The trace is for debugging, so it shows values in `Debug`
//! form.
//!
//! Invariant: no line contains a real time, a process id or a memory address, so the same seed gives the same
//! hash on every machine.

use std::cell::RefCell;
use std::fmt;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::env::time;
use crate::issue_recorder::IssueRecorder;

/// Default filter: targets and levels.
pub const FILTER: &str = "info,openraft=warn,judge::crowd=debug,hyper=warn,h2=warn,tonic=warn,tower=warn";

#[derive(Default)]
struct Sink {
    hasher: blake3::Hasher,
    lines: u64,
    file: Option<BufWriter<File>>,
}

thread_local! {
    static SINK: RefCell<Sink> = RefCell::new(Sink::default());
}

/// Starts the trace of this process. Call it once.
pub fn begin(file: Option<&Path>, filter: &str) -> io::Result<()> {
    let file = file.map(File::create).transpose()?.map(BufWriter::new);
    SINK.with_borrow_mut(|sink| *sink = Sink { hasher: blake3::Hasher::new(), lines: 0, file });
    let filter: Targets =
        filter.parse().map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, format!("{error}")))?;
    let timer: fn(&mut Writer<'_>) -> fmt::Result = write_time;
    let lines = tracing_subscriber::fmt::layer().with_ansi(false).with_timer(timer).with_writer(|| ToSink);
    tracing_subscriber::registry()
        .with(lines.with_filter(filter))
        .with(IssueRecorder.with_filter(IssueRecorder::filter()))
        .try_init()
        .map_err(|error| io::Error::other(error.to_string()))
}

/// Returns the hash of all lines so far, and their number.
pub fn end() -> io::Result<(String, u64)> {
    SINK.with_borrow_mut(|sink| {
        if let Some(file) = &mut sink.file {
            file.flush()?;
        }
        Ok((sink.hasher.finalize().to_hex().to_string(), sink.lines))
    })
}

fn write_time(w: &mut Writer<'_>) -> fmt::Result {
    let elapsed = turmoil::sim_elapsed().or_else(time::elapsed).unwrap_or_default();
    write!(w, "{:>7}.{:03}", elapsed.as_secs(), elapsed.subsec_millis())
}

struct ToSink;

impl Write for ToSink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Threads of others (a planner's pool) are not part of the simulation.
        if time::elapsed().is_none() {
            return Ok(bytes.len());
        }
        SINK.with_borrow_mut(|sink| {
            sink.hasher.update(bytes);
            sink.lines += bytes.iter().filter(|byte| **byte == b'\n').count() as u64;
            match &mut sink.file {
                Some(file) => file.write_all(bytes).map(|()| bytes.len()),
                None => Ok(bytes.len()),
            }
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
