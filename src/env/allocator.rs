//! The program's allocator: mimalloc, behind a stack of small blocks for each size that a core has freed last.
//!
//! mimalloc hands out all free blocks of a page before any that was freed meanwhile, so short-lived things wander through 64 KiB
//! for each size, and together through more than the processor's caches hold. Here the block that was freed last is used next, as
//! in the thread caches of TCMalloc and jemalloc.
//!
//! Invariants: a small block has all the bytes of its class, whoever has asked for it; a block on a stack belongs to nobody else,
//! and begins with the address of the next; a stack holds no more than [`STACK_BYTES_MAX`].
//! Absent: stacks for other threads than cores, and their end: a core runs as long as the program.

use mimalloc::MiMalloc;
use std::{
    alloc::{GlobalAlloc, Layout},
    cell::Cell,
    ptr,
};

/// Classes lie apart by this up to [`FINE_BYTES_MAX`]; it is their alignment, too.
const FINE_STEP: usize = 16;
const FINE_BYTES_MAX: usize = 512;
/// And by this beyond.
const COARSE_STEP: usize = 256;
const SMALL_BYTES_MAX: usize = 4 << 10;
const CLASSES: usize = FINE_BYTES_MAX / FINE_STEP + (SMALL_BYTES_MAX - FINE_BYTES_MAX) / COARSE_STEP;
const STACK_BYTES_MAX: usize = 32 << 10;

/// See the module.
pub struct Allocator;

struct Stack {
    top: Cell<*mut u8>,
    /// What more it takes.
    room_bytes: Cell<usize>,
}

thread_local! {
    // Without a destructor and made at compile time: to reach it allocates nothing, and never fails.
    static STACKS: [Stack; CLASSES] =
        const { [const { Stack { top: Cell::new(ptr::null_mut()), room_bytes: Cell::new(0) } }; CLASSES] };
}

/// Has the calling thread keep what it frees from now on. Once for a thread.
pub(super) fn keep_freed() {
    STACKS.with(|stacks| stacks.iter().for_each(|stack| stack.room_bytes.set(STACK_BYTES_MAX)));
}

/// The number of a small block's class, and what mimalloc is asked for.
#[inline(always)]
fn class_of(layout: Layout) -> Option<(usize, Layout)> {
    let last = layout.size().wrapping_sub(1);
    let (class, bytes) = match last {
        _ if layout.align() > FINE_STEP => return None,
        0..FINE_BYTES_MAX => (last / FINE_STEP, (last | (FINE_STEP - 1)) + 1),
        FINE_BYTES_MAX..SMALL_BYTES_MAX => {
            (FINE_BYTES_MAX / FINE_STEP + (last - FINE_BYTES_MAX) / COARSE_STEP, (last | (COARSE_STEP - 1)) + 1)
        }
        _ => return None,
    };
    Some((class, Layout::from_size_align(bytes, FINE_STEP).ok()?))
}

// SAFETY: every block comes from mimalloc, with at least the size and alignment that are asked for, and goes back to it with the
// layout that it was asked for there; in between it has one owner at a time, a caller or a stack. A caller names the layout that it
// has asked for, and so the same class. Covered by `blocks_keep_their_bytes_whatever_happens_to_others`.
unsafe impl GlobalAlloc for Allocator {
    // Short code counts for more than a call: most of it is cold when it runs.
    #[inline(never)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's layout is not empty.
        let Some((class, whole)) = class_of(layout) else { return unsafe { MiMalloc.alloc(layout) } };
        STACKS.with(|stacks| {
            let (stack, block) = (&stacks[class], stacks[class].top.get());
            if block.is_null() {
                // SAFETY: no class is empty.
                return unsafe { MiMalloc.alloc(whole) };
            }
            // SAFETY: `dealloc` has written the next one's address there.
            stack.top.set(unsafe { block.cast::<*mut u8>().read() });
            stack.room_bytes.update(|room| room + whole.size());
            block
        })
    }

    #[inline(never)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: it came from mimalloc, with this layout.
        let Some((class, whole)) = class_of(layout) else { return unsafe { MiMalloc.dealloc(block, layout) } };
        STACKS.with(|stacks| {
            let stack = &stacks[class];
            let Some(room) = stack.room_bytes.get().checked_sub(whole.size()) else {
                // SAFETY: it came from mimalloc, with the layout of its class.
                return unsafe { MiMalloc.dealloc(block, whole) };
            };
            // SAFETY: the block is ours from now on, and long and aligned enough for an address.
            unsafe { block.cast::<*mut u8>().write(stack.top.replace(block)) };
            stack.room_bytes.set(room);
        });
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: neither layout is empty.
        unsafe { MiMalloc.alloc_zeroed(class_of(layout).map_or(layout, |(_, whole)| whole)) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: the caller promises that this is a layout, that it is not empty, and that the block is one of `layout`. Both blocks
        // hold as many bytes as are copied, and the new one is nobody else's.
        unsafe {
            let wanted = Layout::from_size_align_unchecked(bytes, layout.align());
            match (class_of(layout), class_of(wanted)) {
                (None, None) => MiMalloc.realloc(block, layout, bytes),
                (old, new) if old == new => block,
                _ => {
                    let new = self.alloc(wanted);
                    if !new.is_null() {
                        ptr::copy_nonoverlapping(block, new, layout.size().min(bytes));
                        self.dealloc(block, layout);
                    }
                    new
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::random::Random;
    use std::slice;

    #[test]
    fn classes_hold_what_they_are_for() {
        let class = |bytes| class_of(Layout::from_size_align(bytes, 8).unwrap());
        for bytes in 1..=SMALL_BYTES_MAX {
            let (number, whole) = class(bytes).unwrap();
            assert!(number < CLASSES && (bytes..bytes + COARSE_STEP).contains(&whole.size()));
            assert_eq!(class(whole.size()), Some((number, whole)));
            assert_eq!(class(whole.size() + 1).map_or(CLASSES, |(next, _)| next), number + 1);
        }
    }

    #[test]
    fn blocks_keep_their_bytes_whatever_happens_to_others() {
        keep_freed();
        let (mut random, mut held) = (Random::new(1, 0), Vec::<(*mut u8, Layout, u8)>::new());
        for step in 0..200_000_u32 {
            let most = [64, 600, 6000][random.below(3) as usize];
            let (bytes, mark) = (1 + random.below(most) as usize, step as u8);
            // Many are made, and then many are freed: stacks run empty, and over.
            let makes = held.is_empty() || random.below(10) < if step / 20_000 % 2 == 0 { 7 } else { 2 };
            // SAFETY: each block is used within its layout, and freed once.
            unsafe {
                let (block, layout) = if makes {
                    let layout = Layout::from_size_align(bytes, 1 << random.below(7)).unwrap();
                    (if mark == 0 { Allocator.alloc_zeroed(layout) } else { Allocator.alloc(layout) }, layout)
                } else {
                    let (block, old, mark) = held.swap_remove(random.below(held.len() as u64) as usize);
                    assert!(slice::from_raw_parts(block, old.size()).iter().all(|byte| *byte == mark));
                    if !random.one_in(3) {
                        Allocator.dealloc(block, old);
                        continue;
                    }
                    let block = Allocator.realloc(block, old, bytes);
                    assert!(slice::from_raw_parts(block, old.size().min(bytes)).iter().all(|byte| *byte == mark));
                    (block, Layout::from_size_align(bytes, old.align()).unwrap())
                };
                assert!(block.addr().is_multiple_of(layout.align()));
                assert!(!makes || mark != 0 || slice::from_raw_parts(block, bytes).iter().all(|byte| *byte == 0));
                block.write_bytes(mark, bytes);
                held.push((block, layout, mark));
            }
        }
        STACKS.with(|stacks| assert!(stacks.iter().all(|stack| stack.room_bytes.get() <= STACK_BYTES_MAX)));
    }
}
