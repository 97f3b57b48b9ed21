//! The state that the polling tasks write, and the readers of the picture read.

use admin::connection::Connected;
use parking_lot::Mutex;
use world::Clock;
use world::clock::SystemClock;

use super::model::{Now, Observed, Setting};

pub(super) struct Shared {
    pub connected: Connected,
    pub observed: Mutex<Observed>,
    clock: SystemClock,
}

impl Shared {
    pub fn new(connected: Connected, setting: Setting) -> Shared {
        Shared { connected, observed: Mutex::new(Observed::new(setting)), clock: SystemClock::new() }
    }

    pub fn now(&self) -> Now {
        let (wall, uptime) = self.clock.read();
        Now { uptime, wall }
    }
}
