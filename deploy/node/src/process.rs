//! What one process sets up before it serves: settings, listeners, storage engines and tasks.

pub mod data_dir;
pub mod listeners;
pub(crate) mod resources;
pub(crate) mod secrets;
pub(crate) mod settings;
pub mod storage;
pub(crate) mod tasks;
