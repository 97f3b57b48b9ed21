//! The only access to the clock, randomness, the disk and the network. Also the names of zones, nodes and
//! groups.
//!
//! Invariant: other crates read a clock, get randomness from the operating system, publish a file or open a
//! socket only through a value from this crate that was passed to them. So the same code runs in production
//! and in the simulator.

#[cfg(feature = "net")]
pub mod background;
pub mod backoff;
#[cfg(feature = "net")]
pub mod blocking;
pub mod checksummed;
pub mod clock;
#[cfg(feature = "net")]
pub mod codec;
pub mod disk;
pub mod event_time;
pub mod group_clock;
pub mod metrics;
pub mod mutant;
#[cfg(feature = "net")]
pub mod mux;
#[cfg(feature = "net")]
pub mod net;
#[cfg(feature = "net")]
pub mod objects;
pub mod poll;
#[cfg(feature = "net")]
pub mod rhythm;
pub mod rights;
pub mod rng;
pub mod subject;
pub mod text;
pub mod topology;
pub mod wrap;

pub use clock::{Clock, UnixMs};
pub use topology::{Epoch, GroupId, NodeId, ZoneId};

/// Implements `Debug` for types that hold a secret. The output shows only the type's name.
#[macro_export]
macro_rules! hidden {
    ($($secret:ty),+) => {$(
        impl std::fmt::Debug for $secret {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(concat!(stringify!($secret), "(secret)"))
            }
        }
    )+};
}
