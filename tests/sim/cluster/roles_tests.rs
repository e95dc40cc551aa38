//! Roles in a cluster that is being upgraded.

use super::{
    statement_tests::{BALANCED, ask, session},
    tests::{plan, with_machines_of},
};
use distdb::base::{features::Build, sqlstate::SqlState};

#[test]
fn nothing_about_roles_is_stored_until_every_node_can_read_it() {
    with_machines_of(plan(1), |scenario| async move {
        let (env, machines) = (&scenario.env, &scenario.machines);
        machines.all.iter().for_each(|machine| drop(machine.build.take()));
        scenario.begin_with_table().await;
        let gated = ["CREATE ROLE ann", "GRANT SELECT ON late TO PUBLIC", "ALTER ROLE distdb PASSWORD 'secret'"];
        for (number, machine) in machines.all.iter().enumerate() {
            machine.build.replace(Build::current());
            machines.stop(machine, false);
            machines.start(machine).expect("it starts");
            env.sleep(BALANCED).await;
            let mut session = session(&machines.all[0]);
            ask(&mut session, "ALTER TABLE late OWNER TO postgres").await.unwrap();
            let expected = (number + 1 < machines.all.len()).then_some(SqlState::FEATURE_NOT_SUPPORTED);
            for statement in gated {
                assert_eq!(
                    ask(&mut session, statement).await.err().map(|error| error.state()),
                    expected,
                    "{statement}"
                );
            }
        }
    });
}
