//! The protobuf messages of `proto/activity.proto`. After changing that file, run this module's test with `DISTDB_REWRITE=1`.

#[rustfmt::skip]
#[allow(clippy::all, reason = "generated")]
mod generated;

pub use generated::{
    ActivityReport, ActivityRequest, DatabaseReport, PauseReport, PauseRequest, ScanReport, SessionReport,
    StatementReport, WriteReport,
};

impl PauseReport {
    /// Counts a session that has held the tables for some time.
    pub fn add_holder(&mut self, process_id: i32, micros: u64) {
        (self.held_micros, self.holder) = (self.held_micros, self.holder).max((micros, process_id));
    }

    /// Adds the report of other cores.
    pub fn add(&mut self, other: PauseReport) {
        self.add_holder(other.holder, other.held_micros);
        self.bystanders.extend(other.bystanders);
        self.waited_micros = self.waited_micros.max(other.waited_micros);
        self.rest_micros = self.rest_micros.max(other.rest_micros);
    }
}

impl SessionReport {
    /// Its state, in the words of `pg_stat_activity`.
    pub fn state(&self) -> &'static str {
        match self.transaction {
            _ if self.is_active => "active",
            0 => "idle",
            _ if self.has_failed => "idle in transaction (aborted)",
            _ => "idle in transaction",
        }
    }
}

impl StatementReport {
    /// The mean time of a call.
    pub fn mean_ms(&self) -> f64 {
        self.total_ms / self.calls.max(1) as f64
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_generated_code_is_current() {
        let root = crate::base::golden::repository();
        let described = protox::compile([root.join("proto/activity.proto")], [root.join("proto")]).unwrap();
        let out = tempfile::tempdir().unwrap();
        prost_build::Config::new().out_dir(out.path()).bytes(["."]).compile_fds(described).unwrap();
        let code = std::fs::read_to_string(out.path().join("distdb.activity.rs")).unwrap();
        let code = format!("//! Generated from `proto/activity.proto`. Do not edit; see `mod.rs`.\n\n{code}");
        let path = root.join("src/shard/rpc/activity/generated.rs");
        if std::env::var_os("DISTDB_REWRITE").is_some() {
            std::fs::write(&path, &code).unwrap();
        }
        assert!(std::fs::read_to_string(&path).unwrap() == code, "run this test with DISTDB_REWRITE=1");
    }
}
