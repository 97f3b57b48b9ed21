//! Watches a running cluster. [`live`] keeps a picture of it. [`console`] serves that picture as a page, and
//! [`screen`] formats it for a terminal.
//!
//! Invariant: nothing here changes the cluster.

pub mod console;
pub mod live;
pub mod screen;
