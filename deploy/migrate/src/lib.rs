//! Converts data older than release 0.1.0.
