//! One node of a three-process benchmark cluster: `KIND NUMBER FOLDER ADDRESS ADDRESS ADDRESS`. The kinds are `ours`,
//! `raft-rs`, which takes no snapshots, and `ours-no-snapshots`.
//!
//! Node 0 leads. For each input line `IN_FLIGHT COUNT` it commits so many commands, and prints commits a second and
//! the median latency in microseconds.

mod theirs;

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use relay_accel_raft::engine::{Committed, Options};
use relay_accel_raft::node::{Config, Node};

const COMMAND: [u8; 256] = [7; 256];

trait Member {
    fn leads_all(&self) -> bool;
    /// Proposes so many commands, waits briefly, and returns how many were committed.
    fn turn(&mut self, proposals: usize) -> usize;
}

struct Ours {
    node: Arc<Node>,
    saver: Option<JoinHandle<()>>,
}

impl Member for Ours {
    fn leads_all(&self) -> bool {
        self.node.with(|engine| engine.role() == "leader" && engine.log().members().voters().count() == 3)
    }

    fn turn(&mut self, proposals: usize) -> usize {
        let due = self.node.with(|engine| {
            (0..proposals).for_each(|_| _ = engine.propose(&COMMAND).unwrap());
            engine.is_snapshot_due().then(|| engine.applied())
        });
        // On a thread, as the Python node saves it.
        if let Some(index) = due.filter(|_| self.saver.as_ref().is_none_or(JoinHandle::is_finished)) {
            let node = self.node.clone();
            self.saver = Some(std::thread::spawn(move || node.save_snapshot(index, &[]).unwrap()));
        }
        self.node
            .poll(Duration::from_millis(20))
            .iter()
            .filter(|one| matches!(one, Committed::Entry(entry) if entry.command().is_some()))
            .count()
    }
}

fn retry<T, E>(attempt: impl Fn() -> Result<T, E>) -> T {
    (0..3000)
        .find_map(|_| attempt().map_err(|_| std::thread::sleep(Duration::from_millis(10))).ok())
        .expect("the other nodes")
}

fn measure(member: &mut dyn Member, in_flight: usize, count: usize) {
    let (started, mut waiting, mut latencies) = (Instant::now(), VecDeque::new(), Vec::with_capacity(count));
    while latencies.len() < count {
        let more = in_flight.min(count - latencies.len()) - waiting.len();
        waiting.extend(std::iter::repeat_n(Instant::now(), more));
        let (committed, now) = (member.turn(more), Instant::now());
        latencies.extend(waiting.drain(..committed).map(|sent| (now - sent).as_micros() as u32));
    }
    println!("{} {}", count as f64 / started.elapsed().as_secs_f64(), latencies.select_nth_unstable(count / 2).1);
}

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [kind, number, folder, addresses @ ..] = &arguments[..] else {
        panic!("expected KIND NUMBER FOLDER ADDRESS...")
    };
    let number: usize = number.parse().unwrap();
    let mut config = Config {
        folder: folder.into(),
        address: addresses[number].clone(),
        join: addresses.into(),
        initial_state: (number == 0).then(Vec::new),
        options: Options { election: 2_000_000_000, ..Options::default() },
        ..Config::default()
    };
    if kind == "ours-no-snapshots" {
        (config.options.snapshot_entries, config.options.snapshot_bytes) = (1 << 40, usize::MAX);
    }
    let mut member: Box<dyn Member> = match kind.as_str() {
        "raft-rs" => Box::new(theirs::RaftRs::start(number, folder.as_ref(), addresses)),
        _ => Box::new(Ours { node: Arc::new(retry(|| Node::start(config.clone()))), saver: None }),
    };
    while number > 0 || !member.leads_all() {
        member.turn(0);
    }
    for line in std::io::stdin().lines().map(Result::unwrap) {
        let (in_flight, count) = line.split_once(' ').unwrap();
        measure(&mut *member, in_flight.parse().unwrap(), count.parse().unwrap());
    }
}
