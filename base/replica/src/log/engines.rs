//! The storage of a process: the logs' engine with its writer, and the engine to which entries are applied.

use std::sync::Arc;

use crate::engine::Engine;
use crate::log::writer::LogWriter;

#[derive(Clone)]
pub struct Engines {
    pub log: Arc<dyn Engine>,
    pub log_writer: LogWriter,
    pub state: Arc<dyn Engine>,
}
