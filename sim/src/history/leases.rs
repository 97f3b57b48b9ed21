//! Leases, as their holders saw them. Times are simulated milliseconds.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    pub asked_ms: u64,
    pub answered_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Look {
    pub call: Call,
    /// Number of keys found.
    pub there: u32,
}

/// Lease as its holder saw it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseLife {
    pub id: i64,
    pub ttl_s: i64,
    /// Keys whose put was acknowledged.
    pub keys: u32,
    /// Time at which the last put was over.
    pub put_ms: u64,
    /// The grant, and acknowledged keep-alives.
    pub renewals: Vec<Call>,
    /// Keep-alives that were answered with "no such lease".
    pub denials: Vec<Call>,
    /// True if its holder tried to revoke it.
    pub revoked: bool,
    /// Reads of its keys; the last one found none or was the last try.
    pub looks: Vec<Look>,
}

impl LeaseLife {
    /// Returns the time until which the lease must hold, as far as it was renewed by `at_ms`.
    pub(crate) fn holds_until(&self, at_ms: u64) -> u64 {
        let ttl_ms = u64::try_from(self.ttl_s).unwrap_or(0) * 1_000;
        let renewed = self.renewals.iter().filter(|call| call.answered_ms <= at_ms).map(|call| call.asked_ms);
        renewed.max().unwrap_or(0) + ttl_ms
    }
}
