//! The benchmarks: that they count what happened, and their limits on real time.

mod figures;
mod money;
mod time_limits;
