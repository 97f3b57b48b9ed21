//! Tests of real processes, one module for each subject. They share one binary, because each binary links the
//! whole system.
//!
//! Invariant: no subject imports another. What they share is in `fixtures/`, the library `tests`.

mod benchmarks;
mod cluster;
mod edge;
mod etcd;
mod event;
mod money;
mod operations;
mod page;
mod payouts;
mod release;
mod security;
