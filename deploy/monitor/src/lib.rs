//! Watches a running cluster. [`live`] keeps a picture of it, and [`console`] serves that picture as a page.
//!
//! Invariant: nothing here changes the cluster.

pub mod console;
pub mod live;
