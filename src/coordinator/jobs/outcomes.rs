//! Deletes the recorded outcomes of old transactions (`kv/outcomes.rs`), on the core that leads the system tablet.

use super::{led_here, running};
use crate::{
    base::{limits::OUTCOMES_KEPT, time::Timestamp},
    catalog::system_tablet,
    coordinator::state::shared::Core,
    kv::outcomes::forget_before,
};
use std::{rc::Weak, time::Duration};

const POLL: Duration = Duration::from_secs(600);

pub(super) async fn run(core: Weak<Core>) {
    let Some(env) = running(&core).map(|core| core.shard.env().clone()) else { return };
    loop {
        env.sleep(POLL).await;
        let Some(core) = running(&core) else { return };
        if led_here(&core, system_tablet(&core.shard.catalog())).is_none() {
            continue;
        }
        // Ids are timestamps, which are never behind the wall clock by much.
        let now = Duration::from_micros(u64::try_from(env.wall_micros()).unwrap_or(0));
        let before = Timestamp::from_millis(now.saturating_sub(OUTCOMES_KEPT).as_millis() as u64);
        if let Err(error) = forget_before(core.shard.kv(), before).await {
            tracing::debug!(%error, "the outcomes of old transactions stay for now");
        }
    }
}
