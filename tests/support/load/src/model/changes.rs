//! Changes to the numbered objects that clients write.

/// The state of an object after a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Step {
    /// The object has this sequence number. Sequence 1 creates it.
    Put(u32),
    /// The object is deleted. Its name is never reused.
    Deleted,
}

/// One change to one object. Every change in a run is unique.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Change {
    /// The object's number, unique in a run.
    pub object: u64,
    /// The object's new state.
    pub step: Step,
}

impl Step {
    /// Returns the object's sequence number after this step, or `None` if it is deleted.
    pub fn state(self) -> Option<u32> {
        match self {
            Self::Put(sequence) => Some(sequence),
            Self::Deleted => None,
        }
    }
}

impl std::fmt::Display for Change {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.step {
            Step::Put(sequence) => write!(formatter, "object {} sequence {sequence}", self.object),
            Step::Deleted => write!(formatter, "object {} deleted", self.object),
        }
    }
}
