//! What both inhabitants must do alike, and what only the real one can show.

mod quic;

use super::*;
use crate::base::limits;
use futures_lite::{AsyncReadExt, AsyncWriteExt};
use std::{cell::Cell, path::PathBuf, rc::Rc};

/// A folder on a real file system (not tmpfs, which knows no direct I/O).
pub(crate) fn scratch() -> tempfile::TempDir {
    std::fs::create_dir_all("target/scratch").unwrap();
    tempfile::tempdir_in("target/scratch").unwrap()
}

pub(crate) async fn file_story(env: Env, folder: PathBuf) {
    env.create_dir_all(&folder.join("a/b")).await.unwrap();
    let path = folder.join("a/b/file");
    assert!(env.open(&path, OpenOptions::reading()).await.is_err());
    let file = env.open(&path, OpenOptions::writing()).await.unwrap();
    assert!(file.read_at(0, 4096).await.unwrap().is_empty());
    let mut buffer = File::buffer(8192);
    buffer[0] = 1;
    buffer[8191] = 2;
    let buffer = file.write_at(4096, buffer).await.unwrap();
    assert_eq!(buffer.len(), 8192);
    file.sync().await.unwrap();
    assert_eq!(file.len().await.unwrap(), 12288);
    let mut read = file.read_at(0, 65536).await.unwrap();
    assert_eq!(read.len(), 12288);
    assert_eq!((read[0], read[4096], read[12287]), (0, 1, 2));
    read[0] = 9;
    let read = file.write_at(0, read).await.unwrap();
    assert_eq!(read[0], 9);
    assert!(file.read_at(1, 4096).await.is_err());
    assert!(file.write_at(0, Buffer::zeroed(100)).await.is_err());
    file.truncate(4096).await.unwrap();
    assert_eq!(env.file_len(&path).await.unwrap(), Some(4096));
    file.zero_fill(300 << 10).await.unwrap();
    assert_eq!(file.len().await.unwrap(), 300 << 10);
    assert!(file.read_at(0, 300 << 10).await.unwrap().iter().all(|byte| *byte == 0));
    file.close().await.unwrap();
    assert!(env.open(&path, OpenOptions { create_new: true, ..OpenOptions::writing() }).await.is_err());
    let other = folder.join("a/b/other");
    env.rename(&path, &other).await.unwrap();
    env.sync_dir(&folder.join("a/b")).await.unwrap();
    assert!(!env.exists(&path).await.unwrap());
    assert_eq!(env.list(&folder.join("a/b")).await.unwrap(), ["other"]);
    let again = env.open(&other, OpenOptions::reading().with_sync_writes()).await.unwrap();
    assert_eq!(again.len().await.unwrap(), 300 << 10);
    let emptied = env.open(&other, OpenOptions::replacing()).await.unwrap();
    assert_eq!(emptied.len().await.unwrap(), 0);
    env.remove(&other).await.unwrap();
    assert!(env.remove(&other).await.is_err());
}

pub(crate) async fn task_story(env: Env) {
    assert_eq!(env.spawn(TaskClass::Query, async { 7 }).await, Some(7));
    let done = Rc::new(Cell::new(0));
    let counted = done.clone();
    let timer = env.clone();
    let slow = env.spawn(TaskClass::Background, async move {
        timer.sleep(Duration::from_secs(3600)).await;
        counted.set(1);
    });
    env.sleep(Duration::from_millis(1)).await;
    assert_eq!(slow.cancel().await, None);
    assert_eq!(done.get(), 0);
    let before = env.now();
    let never = std::future::pending::<()>();
    assert_eq!(env.timeout(Duration::from_millis(5), never).await, None);
    assert!(env.now() - before >= Duration::from_millis(5));
    assert_eq!(env.timeout(Duration::from_millis(500), async { 3 }).await, Some(3));
    assert_ne!(env.random_u64(), env.random_u64());
    assert!(env.wall_micros() > 1_500_000_000_000_000);
    for _ in 0..100 {
        env.yield_if_needed().await;
    }
}

pub(crate) async fn queue_story(env: Env) {
    let (sender, mut receiver) = queue::bounded::<u32>(4);
    let producer = env.spawn(TaskClass::Query, async move {
        for number in 0..100 {
            sender.send(number).await.unwrap();
        }
    });
    let mut got = Vec::new();
    while receiver.recv_many(&mut got).await {}
    assert_eq!(got, (0..100).collect::<Vec<_>>());
    assert_eq!(producer.await, Some(()));
}

#[test]
fn the_portable_back_end_keeps_the_same_contract() {
    let _portable = backend::select(IoBackend::Portable).unwrap();
    assert_eq!(glommio::block_on(|env| async move { env.io_backend() }), "portable");
    contract();
}

#[test]
fn glommio_keeps_the_same_contract() {
    let _glommio = backend::select_glommio();
    contract();
}

/// The tests of this file. By themselves they run on our own executor, with io_uring where the machine has it.
fn contract() {
    files_keep_what_is_written();
    tasks_run_sleep_and_end();
    tasks_are_dropped_when_they_are_cancelled_and_when_their_core_ends();
    queues_pass_everything_in_order();
    a_panicking_task_leaves_the_core_alone();
    cores_wake_each_other();
    a_core_that_is_about_to_sleep_hears_its_doorbell();
    more_file_operations_than_may_be_under_way_all_end();
    file_operations_are_abandoned_without_harm();
    a_stream_waits_at_both_ends();
    what_is_written_arrives_in_order();
    what_was_written_is_sent_before_a_stream_is_dropped();
    clients_of_a_file_are_dealt_out();
    tcp_and_udp_carry_bytes();
    a_core_does_not_sleep_while_long_work_gives_way();
    stages_come_in_their_order_beside_tasks_that_never_wait();
    who_has_slept_is_in_a_later_turn_and_knows_how_late_it_is();
    an_idle_core_sleeps();
    quic::quic_carries_bytes_between_cores();
}

#[test]
fn tasks_are_dropped_when_they_are_cancelled_and_when_their_core_ends() {
    let token = std::sync::Arc::new(());
    let own = token.clone();
    glommio::block_on(|env| async move {
        let waiting = |class| {
            let token = own.clone();
            env.spawn(class, async move {
                // The signal keeps the task's waker, and the task keeps the signal.
                signal::Signal::new().wait().await;
                drop(token);
            })
        };
        let holders = || std::sync::Arc::strong_count(&own) - 2;
        assert_eq!((waiting(TaskClass::Query).cancel().await, holders()), (None, 0), "before its first poll");
        let (cancelled, ended) = (waiting(TaskClass::Query), env.spawn(TaskClass::Query, async { 7 }));
        TaskClass::ALL.map(waiting).into_iter().for_each(Task::detach);
        assert_eq!(env.spawn(TaskClass::Query, async {}).await, Some(()));
        assert_eq!((cancelled.cancel().await, ended.cancel().await), (None, Some(7)));
        assert_eq!(holders(), TaskClass::ALL.len());
    });
    assert_eq!(std::sync::Arc::strong_count(&token), 1);
}

#[test]
fn files_keep_what_is_written() {
    let folder = scratch();
    let path = folder.path().to_owned();
    glommio::block_on(move |env| file_story(env, path));
}

#[test]
fn tasks_run_sleep_and_end() {
    glommio::block_on(task_story);
}

#[test]
fn queues_pass_everything_in_order() {
    glommio::block_on(queue_story);
}

#[test]
fn a_panicking_task_leaves_the_core_alone() {
    glommio::block_on(|env| async move {
        let task = env.spawn(TaskClass::Query, async {
            panic!("on purpose");
        });
        let result: Option<()> = task.await;
        assert_eq!(result, None);
        assert_eq!(env.spawn(TaskClass::Query, async { 1 }).await, Some(1));
    });
}

#[test]
fn cores_wake_each_other() {
    let (to_b, mut at_b) = queue::bounded::<u32>(16);
    let (to_a, mut at_a) = queue::bounded::<u32>(16);
    let cpus = cpu::available().unwrap();
    let other = glommio::start_shard(cpus.last().copied(), "b", move |_| async move {
        let mut got = Vec::new();
        while at_b.recv_many(&mut got).await {
            for number in got.drain(..) {
                to_a.send(number + 1).await.unwrap();
            }
        }
    })
    .unwrap();
    glommio::block_on(move |_| async move {
        let mut got = Vec::new();
        for number in 0..1000 {
            to_b.send(number).await.unwrap();
            assert!(at_a.recv_many(&mut got).await);
            assert_eq!(got.pop(), Some(number + 1));
        }
    });
    other.join().unwrap();
}

/// Messages at all distances from the moment at which the receiving core stops looking.
#[test]
fn a_core_that_is_about_to_sleep_hears_its_doorbell() {
    ring_after_pauses(None, |number| number % 97);
    // A pinned core polls after short waits, so some pauses end about when it gives that up.
    ring_after_pauses(cpu::available().unwrap().pop(), |number| if number % 8 == 7 { 150 + number % 97 } else { 20 });
}

fn ring_after_pauses(cpu: Option<usize>, micros: fn(u32) -> u32) {
    let (sender, mut receiver) = queue::bounded::<u32>(16);
    let (answers, answered) = std::sync::mpsc::channel();
    let core = glommio::start_shard(cpu, "hears", move |_| async move {
        let mut got = Vec::new();
        while receiver.recv_many(&mut got).await {
            got.drain(..).for_each(|number| answers.send(number).unwrap());
        }
    })
    .unwrap();
    for number in 0..2000 {
        let start = std::time::Instant::now();
        while start.elapsed() < Duration::from_micros(u64::from(micros(number))) {}
        assert!(sender.try_send(number).is_ok());
        assert_eq!(answered.recv_timeout(Duration::from_secs(20)), Ok(number));
    }
    drop(sender);
    core.join().unwrap();
}

#[test]
fn more_file_operations_than_may_be_under_way_all_end() {
    let folder = scratch();
    let path = folder.path().join("many");
    glommio::block_on(move |env| async move {
        let file = env.open(&path, OpenOptions::replacing()).await.unwrap();
        file.zero_fill(64 * 4096).await.unwrap();
        let tasks = (0..3 * u64::from(limits::FILE_OPERATIONS_MAX)).map(|number| {
            let file = file.clone();
            env.spawn(TaskClass::Query, async move {
                let block = number % 64 * 4096;
                if number % 3 == 0 {
                    file.write_at(block, Buffer::zeroed(4096)).await.map(|buffer| buffer.len())
                } else {
                    file.read_at(block, 4096).await.map(|buffer| buffer.iter().filter(|byte| **byte == 0).count())
                }
            })
        });
        for task in tasks.collect::<Vec<_>>() {
            assert_eq!(task.await.unwrap().unwrap(), 4096);
        }
    });
}

/// The memory of operations that nobody waits for any more, some beyond the end of their core, stays the kernel's.
#[test]
fn file_operations_are_abandoned_without_harm() {
    let folder = scratch();
    let path = folder.path().join("abandoned");
    glommio::block_on(move |env| async move {
        let file = env.open(&path, OpenOptions::replacing()).await.unwrap();
        file.zero_fill(1 << 20).await.unwrap();
        for round in 0..200 {
            let reading = file.read_at(0, 1 << 20);
            let patience = Duration::from_micros(round % 7 * 20);
            if let Some(read) = env.timeout(patience, reading).await {
                assert!(read.unwrap().iter().all(|byte| *byte == 0));
            }
        }
        assert_eq!(file.read_at(4096, 4096).await.unwrap().len(), 4096);
        let left_over = env.spawn(TaskClass::Background, async move { file.read_at(0, 1 << 20).await.map(drop) });
        futures_lite::future::yield_now().await;
        left_over.detach();
    });
}

#[test]
fn a_stream_waits_at_both_ends() {
    glommio::block_on(|env| async move {
        let listener = env.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = listener.local_addr().unwrap();
        let bytes: Vec<u8> = (0..3 << 20).map(|number: u32| (number % 251) as u8).collect();
        let sent = bytes.clone();
        // More than the sockets' buffers hold, so the writer waits for a reader who reads small pieces of odd lengths.
        let server = env.spawn(TaskClass::Query, async move {
            let mut stream = listener.accept().await.unwrap();
            stream.write_all(&sent).await.unwrap();
            stream.close().await.unwrap();
            let mut rest = Vec::new();
            stream.read_to_end(&mut rest).await.unwrap();
            rest
        });
        let mut client = env.connect(address).await.unwrap();
        let mut got = Vec::new();
        let mut piece = [0u8; 9973];
        loop {
            let count = client.read(&mut piece).await.unwrap();
            if count == 0 {
                break;
            }
            got.extend_from_slice(&piece[..count]);
            if got.len() % 5 == 0 {
                env.sleep(Duration::from_micros(50)).await;
            }
        }
        assert!(got == bytes);
        // The other half still works, and its end is seen.
        client.write_all(b"done").await.unwrap();
        drop(client);
        assert_eq!(server.await, Some(b"done".to_vec()));
    });
}

/// On more connections than one system call sends for, with more bytes than their buffers take.
#[test]
fn what_is_written_arrives_in_order() {
    const CONNECTIONS: u8 = 70;
    fn pieces(number: u8) -> impl Iterator<Item = Vec<u8>> {
        (0..400).map(move |piece| vec![number ^ piece as u8; (piece * 7919 + usize::from(number)) % 20_000 + 1])
    }
    glommio::block_on(|env| async move {
        let listener = env.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut clients = Vec::new();
        let mut servers = Vec::new();
        for number in 0..CONNECTIONS {
            let mut client = env.connect(address).await.unwrap();
            client.close().await.unwrap();
            clients.push(client);
            let mut stream = listener.accept().await.unwrap();
            servers.push(env.spawn(TaskClass::Query, async move {
                for piece in pieces(number) {
                    stream.write_all(&piece).await.unwrap();
                }
                match number % 2 {
                    0 => stream.close().await.unwrap(),
                    // Who hears that the other side asks no more has sent everything.
                    _ => assert_eq!(stream.read(&mut [0]).await.unwrap(), 0),
                }
            }));
        }
        for (number, mut client) in clients.into_iter().enumerate() {
            let mut got = Vec::new();
            client.read_to_end(&mut got).await.unwrap();
            assert!(got == pieces(number as u8).flatten().collect::<Vec<u8>>(), "connection {number}");
        }
        for server in servers {
            server.await.unwrap();
        }
    });
}

#[test]
fn what_was_written_is_sent_before_a_stream_is_dropped() {
    glommio::block_on(|env| async move {
        let listener = env.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let mut client = env.connect(listener.local_addr().unwrap()).await.unwrap();
        let mut server = listener.accept().await.unwrap();
        server.write_all(b"last words").await.unwrap();
        drop(server);
        let mut got = Vec::new();
        client.read_to_end(&mut got).await.unwrap();
        assert_eq!(got, b"last words");
        // Nobody reads any more: one of the next writes says so.
        let writes = async {
            while client.write_all(&[1; 100]).await.is_ok() {
                env.sleep(Duration::from_millis(1)).await;
            }
        };
        writes.await;
    });
}

#[test]
fn clients_of_a_file_are_dealt_out() {
    let folder = scratch();
    let path = folder.path().join("socket");
    // What a process leaves behind that is killed.
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    glommio::block_on(|env| async move {
        let [first, second] = local_parts(2).try_into().unwrap_or_else(|_| panic!("two parts"));
        let (first, second) = (env.listen_local(&path, first).unwrap(), env.listen_local(&path, second).unwrap());
        let taken = local_parts(1).remove(0);
        assert_eq!(env.listen_local(&path, taken).err().unwrap().kind(), io::ErrorKind::AddrInUse);
        let connect = || std::os::unix::net::UnixStream::connect(&path).unwrap();
        // One of them was the attempt to find out whether somebody listens.
        let mut clients = [connect(), connect(), connect()];
        let (own, dealt) = (first.accept().await.unwrap(), second.accept().await.unwrap());
        let last = first.accept().await.unwrap();
        assert!(last.peer_addr().is_err());
        for mut server in [own, dealt, last] {
            server.write_all(b"hello").await.unwrap();
        }
        let greeted = clients.iter_mut().map(|client| {
            let mut word = [0; 5];
            client.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
            std::io::Read::read_exact(client, &mut word).is_ok() && word == *b"hello"
        });
        assert_eq!(greeted.filter(|greeted| *greeted).count(), 2);
        // A core that takes no more leaves them to the first.
        drop(second);
        clients[0] = connect();
        clients[1] = connect();
        for _ in 0..2 {
            first.accept().await.unwrap();
        }
        drop(first);
        assert!(!path.exists());
        std::fs::write(&path, "").unwrap();
        let refused = env.listen_local(&path, local_parts(1).remove(0)).err().unwrap();
        assert_eq!(refused.kind(), io::ErrorKind::AlreadyExists);
    });
}

#[test]
fn tcp_and_udp_carry_bytes() {
    glommio::block_on(|env| async move {
        let listener = env.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = env.spawn(TaskClass::Query, async move {
            let mut stream = listener.accept().await.unwrap();
            stream.set_nodelay(true).unwrap();
            let mut bytes = Vec::new();
            stream.read_to_end(&mut bytes).await.unwrap();
            stream.write_all(&bytes).await.unwrap();
        });
        env.sleep(Duration::from_millis(5)).await;
        let mut client = env.connect(address).await.unwrap();
        assert_eq!(client.peer_addr().unwrap(), address);
        client.write_all(&[5; 100_000]).await.unwrap();
        client.close().await.unwrap();
        let mut answer = Vec::new();
        client.read_to_end(&mut answer).await.unwrap();
        assert_eq!(answer, [5; 100_000]);
        server.await.unwrap();
        assert!(env.connect(address).await.is_err());

        let one = env.bind_udp("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let two = env.bind_udp("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let sender = one.local_addr().unwrap();
        let target = two.local_addr().unwrap();
        let receiving = env.spawn(TaskClass::Query, async move {
            let mut bytes = [0u8; 2000];
            let mut sizes = Vec::new();
            for _ in 0..3 {
                let (count, from) = two.recv_from(&mut bytes).await.unwrap();
                assert_eq!(from, sender);
                sizes.push(count);
            }
            sizes
        });
        env.sleep(Duration::from_millis(5)).await;
        for len in [1, 1200, 0] {
            one.send_to(&vec![1; len], target).await.unwrap();
        }
        assert_eq!(receiving.await, Some(vec![1, 1200, 0]));
    });
}

/// How often this thread has waited in the kernel.
fn thread_sleeps() -> u64 {
    let status = std::fs::read_to_string("/proc/thread-self/status").unwrap();
    status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")).unwrap().trim().parse().unwrap()
}

#[test]
fn a_core_does_not_sleep_while_long_work_gives_way() {
    const SLICES: u64 = 500;
    let sleeps = glommio::block_on(|env| async move {
        let (before, own) = (thread_sleeps(), env.clone());
        let work = async move {
            for _ in 0..SLICES {
                let until = own.now() + Duration::from_micros(500);
                while own.now() < until {}
                own.yield_if_needed().await;
            }
        };
        env.spawn(TaskClass::Background, work).await;
        thread_sleeps() - before
    });
    assert!(sleeps < SLICES / 10, "{sleeps}");
}

#[test]
fn background_work_and_a_statement_that_never_wait_both_advance() {
    glommio::block_on(|env| async move {
        const CLASSES: [TaskClass; 3] = [TaskClass::Query, TaskClass::Flush, TaskClass::Compaction];
        let steps = std::rc::Rc::new(CLASSES.map(|_| std::cell::Cell::new(0_u64)));
        // The core begins with slack, and loses it.
        env.sleep(Duration::from_millis(50)).await;
        let tasks = [0, 1, 2].map(|number| {
            let (own, steps) = (env.clone(), steps.clone());
            env.spawn(CLASSES[number], async move {
                while steps.iter().any(|count| count.get() < 100_000) {
                    steps[number].update(|count| count + 1);
                    own.yield_if_needed().await;
                }
            })
        });
        for task in tasks {
            assert_eq!(task.await, Some(()));
        }
    });
}

#[test]
fn stages_come_in_their_order_beside_tasks_that_never_wait() {
    let order = glommio::block_on(|env| async move {
        let order = std::rc::Rc::new(std::cell::RefCell::new(Vec::new()));
        let _busy = TaskClass::ALL.map(|class| {
            env.spawn(class, async {
                loop {
                    futures_lite::future::yield_now().await;
                }
            })
        });
        env.sleep(Duration::from_millis(5)).await;
        let waiting = [Stage::Next, Stage::Write, Stage::Send, Stage::Replicate].map(|stage| {
            let (own, order) = (env.clone(), order.clone());
            env.spawn(TaskClass::Query, async move {
                own.after_turn(stage).await;
                order.borrow_mut().push(stage);
            })
        });
        for task in waiting {
            task.await;
        }
        order.take()
    });
    assert_eq!(order, [Stage::Replicate, Stage::Send, Stage::Write, Stage::Next]);
}

#[test]
fn who_has_slept_is_in_a_later_turn_and_knows_how_late_it_is() {
    glommio::block_on(|env| async move {
        env.after_turn(Stage::Next).await;
        let (turn, began, time) = (env.turn(), env.now(), Duration::from_millis(5));
        assert_eq!(env.recently(), began);
        env.sleep(time).await;
        assert!(env.turn() > turn && env.recently() >= began + time);
    });
}

#[test]
fn an_idle_core_sleeps() {
    let used = glommio::start_shard(cpu::available().unwrap().pop(), "idle", |env| async move {
        env.sleep(Duration::from_millis(300)).await;
        let before = thread_cpu_time();
        env.sleep(Duration::from_millis(500)).await;
        thread_cpu_time() - before
    });
    // One that looks for work all the time uses all of it; one that sleeps next to nothing, on a slow machine too.
    assert!(used.unwrap().join().unwrap() < Duration::from_millis(50));
}

fn thread_cpu_time() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is to a live timespec that the call fills.
    assert_eq!(unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut time) }, 0);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Runs only in the child of `a_signal_asks_for_a_stop`.
#[test]
fn waits_for_a_signal() {
    if std::env::var_os("DISTDB_TEST_WAIT_FOR_SIGNAL").is_none() {
        return;
    }
    shutdown::install().unwrap();
    let core = glommio::start_shard(None, "waits", |env| async move {
        println!("ready");
        env.shutdown_requested().await;
        println!("asked to stop");
    });
    core.unwrap().join().unwrap();
}

#[test]
fn a_signal_asks_for_a_stop() {
    use std::io::BufRead;
    let child = std::process::Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "env::tests::waits_for_a_signal", "--nocapture"])
        .env("DISTDB_TEST_WAIT_FOR_SIGNAL", "1")
        .stdout(std::process::Stdio::piped())
        .spawn();
    let mut child = child.unwrap();
    let mut lines = std::io::BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("ready")));
    // SAFETY: a plain system call; the child is ours and has not been waited for, so its number is still its own.
    assert_eq!(unsafe { libc::kill(child.id() as i32, libc::SIGTERM) }, 0);
    assert!(lines.any(|line| line.unwrap().contains("asked to stop")));
    assert!(child.wait().unwrap().success());
}
