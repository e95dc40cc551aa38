//! `distdb version`: what this is, for a bug report.

use crate::Result;

/// Prints name, version, target and the release of the time zone rules.
pub fn run() -> Result<()> {
    let build = if cfg!(debug_assertions) { "debug build" } else { "release build" };
    let target = format!("{}-{}", std::env::consts::ARCH, std::env::consts::OS);
    let zones = crate::config::time_zones::load();
    super::show(&format!("distdb {} ({target}, {build}, time zone rules {zones})\n", env!("CARGO_PKG_VERSION")));
    Ok(())
}
