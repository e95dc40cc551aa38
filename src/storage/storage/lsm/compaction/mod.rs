//! Keeping the tree in shape: `pick` chooses, `manual` does so for a requested range, `keep` decides which versions are still needed,
//! `settled` knows which are decided, `run` carries out.

pub mod keep;
pub mod manual;
pub mod pick;
pub mod run;
pub mod settled;
