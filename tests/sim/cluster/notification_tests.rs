//! A listener gets every notification, or is disconnected.

use super::{
    clock_tests::cut,
    statement_tests::{BALANCED, ask, session},
    tests::{plan, with_table_of},
    *,
};
use distdb::coordinator::Session;

async fn listener(env: &Env, machine: &Machine) -> Session {
    let mut listener = session(machine);
    ask(&mut listener, "LISTEN jobs").await.unwrap();
    env.sleep(Duration::from_secs(2)).await;
    listener
}

/// How many notifications wait, or the SQLSTATE with which the session must end.
fn state(listener: &Session) -> String {
    let inbox = listener.inbox().expect("it listens");
    inbox.check().map_or_else(|error| error.state().as_str().to_owned(), |()| inbox.waiting().to_string())
}

#[test]
fn a_listener_that_may_have_missed_a_notification_is_disconnected() {
    with_table_of(Plan { nodes: 3, ..plan(1) }, |Scenario { env, machines, .. }| async move {
        let (all, seconds) = (&machines.all, Duration::from_secs);
        env.sleep(BALANCED).await;
        let (near, far) = (listener(&env, &all[1]).await, listener(&env, &all[2]).await);
        let mut sender = session(&all[0]);
        ask(&mut sender, "NOTIFY jobs").await.unwrap();
        cut(&machines, 0, &[2]);
        env.sleep(seconds(3)).await;
        machines.simulation.mend_all();
        env.sleep(BALANCED).await;
        assert_eq!([state(&near), state(&far)], ["1", "1"], "nothing was sent during the outage");

        cut(&machines, 0, &[2]);
        env.sleep(seconds(3)).await;
        ask(&mut sender, "NOTIFY jobs").await.unwrap();
        machines.simulation.mend_all();
        env.sleep(BALANCED).await;
        assert_eq!([state(&near), state(&far)], ["2", "57P01"]);

        // A node may die between a commit and its notifications.
        drop(sender);
        machines.stop(&all[0], true);
        machines.start(&all[0]).expect("it starts");
        env.sleep(seconds(8)).await;
        assert_eq!(state(&near), "57P01");
        let next = listener(&env, &all[2]).await;
        machines.stop(&all[0], true);
        env.sleep(seconds(12)).await;
        assert_eq!(state(&next), "57P01");
        drop((far, next));
        let last = listener(&env, &all[2]).await;
        env.sleep(BALANCED).await;
        assert_eq!(state(&last), "0", "a death counts once");
    });
}

#[test]
fn a_clean_stop_disconnects_only_the_listeners_that_have_missed_a_notification() {
    with_table_of(Plan { nodes: 3, cores: 2, ..plan(1) }, |Scenario { env, machines, .. }| async move {
        let (all, seconds) = (&machines.all, Duration::from_secs);
        let stop = async || {
            all[0].ask_to_stop();
            while !all[0].has_ended() {
                env.sleep(Duration::from_millis(10)).await;
            }
            machines.stop(&all[0], false);
        };
        env.sleep(BALANCED).await;
        let (near, far) = (listener(&env, &all[1]).await, listener(&env, &all[2]).await);
        for (away, expected) in [(seconds(1), "1"), (seconds(20), "2")] {
            ask(&mut session(&all[0]), "NOTIFY jobs").await.unwrap();
            stop().await;
            env.sleep(away).await;
            machines.start(&all[0]).expect("it starts");
            env.sleep(BALANCED).await;
            assert_eq!([state(&near), state(&far)], [expected, expected], "away for {away:?}");
        }

        cut(&machines, 0, &[2]);
        env.sleep(seconds(3)).await;
        ask(&mut session(&all[0]), "NOTIFY jobs").await.unwrap();
        stop().await;
        machines.simulation.mend_all();
        machines.start(&all[0]).expect("it starts");
        env.sleep(BALANCED).await;
        assert_eq!([state(&near), state(&far)], ["3", "57P01"]);

        machines.stop(&all[0], true);
        env.sleep(seconds(12)).await;
        assert_eq!(state(&near), "57P01", "a clean stop does not cover a later crash");
    });
}
