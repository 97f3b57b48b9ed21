//! A bounded, ordered queue of commands that wait to be proposed. Pure.
//!
//! Invariant: a command is either taken for a proposal or withdrawn, never both. Its caller therefore knows
//! whether it was proposed.

use std::collections::VecDeque;

use bytes::Bytes;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) backlog_commands_max: usize,
    pub(crate) backlog_bytes_max: usize,
    pub(crate) proposal_commands_max: usize,
    pub(crate) proposal_bytes_max: usize,
}

/// Number of a command, counted from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place(u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Full {
    Backlog,
    Closed,
}

pub(crate) struct Backlog<T> {
    bounds: Bounds,
    /// Commands with their callers `T`; `None` once withdrawn.
    waiting: VecDeque<(Bytes, Option<T>)>,
    /// Bytes of all commands in `waiting`, withdrawn ones included until they are passed over.
    bytes: usize,
    /// Place of the first command in `waiting`.
    first: u64,
    closed: bool,
}

impl<T> Backlog<T> {
    pub(crate) fn new(bounds: Bounds) -> Backlog<T> {
        assert!(bounds.proposal_commands_max > 0, "a proposal carries a command");
        Backlog { bounds, waiting: VecDeque::new(), bytes: 0, first: 0, closed: false }
    }

    /// Queues a command. An error changes nothing.
    pub(crate) fn push(&mut self, command: Bytes, caller: T) -> Result<Place, Full> {
        if self.closed {
            return Err(Full::Closed);
        }
        let bytes = self.bytes + command.len();
        if self.waiting.len() >= self.bounds.backlog_commands_max || bytes > self.bounds.backlog_bytes_max {
            return Err(Full::Backlog);
        }
        self.bytes = bytes;
        let place = Place(self.first + self.waiting.len() as u64);
        self.waiting.push_back((command, Some(caller)));
        Ok(place)
    }

    /// Withdraws a command. Returns false if it was already taken for a proposal.
    pub(crate) fn withdraw(&mut self, place: Place) -> bool {
        let position = place.0.checked_sub(self.first).and_then(|position| usize::try_from(position).ok());
        let found = position.and_then(|position| self.waiting.get_mut(position));
        let Some((_, caller)) = found else { return false };
        assert!(caller.take().is_some(), "a command is withdrawn once");
        true
    }

    /// Takes the commands of the next proposal, in order. The first command is taken whatever its size.
    pub(crate) fn take(&mut self) -> Vec<(Bytes, T)> {
        let mut taken = Vec::new();
        let mut bytes = 0usize;
        while let Some((command, caller)) = self.waiting.front() {
            let fits = taken.is_empty()
                || (taken.len() < self.bounds.proposal_commands_max
                    && bytes + command.len() <= self.bounds.proposal_bytes_max);
            if caller.is_some() && !fits {
                break;
            }
            let Some((command, caller)) = self.waiting.pop_front() else { break };
            self.first += 1;
            assert!(self.bytes >= command.len(), "bytes are counted in and out alike");
            self.bytes -= command.len();
            if let Some(caller) = caller {
                bytes += command.len();
                taken.push((command, caller));
            }
        }
        taken
    }

    /// Stops accepting commands and returns the callers that are still waiting.
    pub(crate) fn close(&mut self) -> Vec<T> {
        self.closed = true;
        self.bytes = 0;
        self.waiting.drain(..).filter_map(|(_, caller)| caller).collect()
    }

    /// Returns true if the next proposal cannot grow any further.
    pub(crate) fn fills_proposal(&self) -> bool {
        self.bounds.proposal_commands_max <= self.len() || self.bounds.proposal_bytes_max <= self.bytes
    }

    /// Returns the number of waiting commands, including withdrawn ones that were not passed over yet.
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const BOUNDS: Bounds = Bounds {
        backlog_commands_max: 6,
        backlog_bytes_max: 100,
        proposal_commands_max: 3,
        proposal_bytes_max: 10,
    };

    fn bytes(length: usize) -> Bytes {
        Bytes::from(vec![7; length])
    }

    fn taken(backlog: &mut Backlog<u32>) -> Vec<u32> {
        backlog.take().into_iter().map(|(_, caller)| caller).collect()
    }

    #[test]
    fn a_proposal_ends_at_its_count_or_its_bytes_and_keeps_the_order() {
        let mut backlog = Backlog::new(BOUNDS);
        for (caller, length) in [(1, 1), (2, 1), (3, 1), (4, 9), (5, 2), (6, 50)] {
            backlog.push(bytes(length), caller).expect("room");
        }
        assert_eq!(taken(&mut backlog), [1, 2, 3]);
        assert_eq!(taken(&mut backlog), [4]);
        assert_eq!(taken(&mut backlog), [5]);
        assert_eq!(taken(&mut backlog), [6], "a large command goes alone");
        assert!(taken(&mut backlog).is_empty());
    }

    #[test]
    fn a_full_backlog_refuses_and_has_room_again_after_a_proposal() {
        let mut backlog = Backlog::new(BOUNDS);
        for caller in 0..6 {
            backlog.push(bytes(1), caller).expect("room");
        }
        assert_eq!(backlog.push(bytes(1), 6), Err(Full::Backlog));
        assert_eq!(taken(&mut backlog), [0, 1, 2]);
        backlog.push(bytes(1), 7).expect("room again");
        assert_eq!(backlog.push(bytes(98), 8), Err(Full::Backlog), "bytes are bounded as well");
    }

    #[test]
    fn a_closed_backlog_gives_its_callers_back() {
        let mut backlog = Backlog::new(BOUNDS);
        let first = backlog.push(bytes(1), 1).expect("room");
        backlog.push(bytes(1), 2).expect("room");
        assert!(backlog.withdraw(first));
        assert_eq!(backlog.close(), [2]);
        assert_eq!(backlog.push(bytes(1), 3), Err(Full::Closed));
        assert_eq!(backlog.len(), 0);
    }

    proptest! {
        #[test]
        fn every_command_is_taken_once_in_order_or_withdrawn(
            steps in proptest::collection::vec((0u8..3, 0usize..12), 1..200)
        ) {
            let mut backlog = Backlog::new(BOUNDS);
            let mut pushed = Vec::new();
            let mut gone = Vec::new();
            for (caller, (step, number)) in (0u32..).zip(steps) {
                match step {
                    0 => {
                        if let Ok(place) = backlog.push(bytes(number), caller) {
                            pushed.push((place, caller));
                        }
                    }
                    1 => gone.extend(taken(&mut backlog)),
                    _ => {
                        if let Some((place, caller)) = pushed.get(number).copied() {
                            let taken = gone.contains(&caller);
                            prop_assert_eq!(backlog.withdraw(place), !taken, "taken and withdrawn");
                            if !taken {
                                pushed.remove(number);
                            }
                        }
                    }
                }
            }
            while backlog.len() > 0 {
                gone.extend(taken(&mut backlog));
            }
            let expected: Vec<u32> = pushed.into_iter().map(|(_, caller)| caller).collect();
            prop_assert_eq!(gone, expected);
            prop_assert_eq!(backlog.bytes, 0);
        }
    }
}
