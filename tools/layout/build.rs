//! Has the linker put the functions side by side that short statements run through (`hot.txt`, made by `record.py`).
//!
//! They are a small part of the program, and would lie all over it: a core that gets its processor back would have to look up
//! hundreds of pages before it is up to speed. Names that are no longer there do no harm.

use std::{env, fs, io, path::Path};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=tools/layout/hot.txt");
    let variable = |name| env::var(name).unwrap_or_default();
    // The usual linkers, LLVM's and GNU's, take such a script; not all others do.
    let flags = variable("CARGO_ENCODED_RUSTFLAGS");
    let is_other_linker = !variable("RUSTC_LINKER").is_empty() || flags.contains("fuse-ld") || flags.contains("linker");
    if variable("PROFILE") != "release" || is_other_linker {
        return Ok(());
    }
    let names = include_str!("hot.txt").lines().filter(|line| !line.starts_with('#'));
    let sections: String = names.map(|name| format!("    .text.{name}\n")).collect();
    let script = Path::new(&variable("OUT_DIR")).join("hot.ld");
    // On a huge page of their own: see `src/env/code.rs`.
    fs::write(
        &script,
        format!("SECTIONS {{\n  .text.hot : ALIGN(2M) {{ *(\n{sections}  ) }}\n}} INSERT BEFORE .text;\n"),
    )?;
    println!("cargo::rustc-link-arg-bins=-T{}", script.display());
    Ok(())
}
