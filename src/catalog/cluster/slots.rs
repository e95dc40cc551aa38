//! What all nodes must know about replication slots without reading them. The slots themselves are rows of the system tablet.

use serde::{Deserialize, Serialize};

/// Whether nodes keep old versions for slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SlotHold {
    is_on: bool,
    /// Counts the times that it was turned on.
    generation: u64,
    /// Counts the times that history has begun anew. Each invalidates the slots that existed.
    restarts: u64,
}

/// A change of the [`SlotHold`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HoldChange {
    /// A slot is about to be created.
    Begin,
    /// This generation has no valid slot, and will get none.
    End(u64),
    /// Changes that slots may need are lost.
    Restart,
}

impl SlotHold {
    /// The current generation, if versions are kept.
    pub fn generation(self) -> Option<u64> {
        self.is_on.then_some(self.generation)
    }

    /// Whether a slot was ever created.
    pub fn was_used(self) -> bool {
        self.generation > 0
    }

    /// A slot that was created at a lower count is invalid.
    pub fn restarts(self) -> u64 {
        self.restarts
    }

    pub fn apply(&mut self, change: HoldChange) {
        match change {
            HoldChange::Begin => (self.generation, self.is_on) = (self.generation + u64::from(!self.is_on), true),
            HoldChange::End(generation) => self.is_on &= generation != self.generation,
            HoldChange::Restart => self.restarts += u64::from(self.is_on),
        }
    }
}
