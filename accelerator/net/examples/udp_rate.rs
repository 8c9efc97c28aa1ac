//! One side of `make bench ARGS=udp`: `udp_rate ROLE HERE THERE WINDOW SECONDS [LOSS]`, with messages of 64 bytes.
//!
//! `send` and `echo` run until their input closes. After a warm-up, `count` prints messages a second and the growth of
//! its memory, and `ping` the median round trip in nanoseconds.

use std::error::Error;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use relay_accel_net::driver::{Endpoint, SocketOptions};
use relay_accel_net::publication::{self, Publication};
use relay_accel_net::subscription::{self, Subscription};
use relay_accel_net::{Engine, Outbox, Report};
use relay_accel_sim::Random;

/// Drops datagrams one by one, after the kernel: a filter inside it would drop whole offloaded batches.
struct Lossy<E>(E, f64, Random);

impl<E: Engine> Engine for Lossy<E> {
    fn receive(&mut self, now: u64, from: SocketAddr, datagram: &[u8]) {
        if !self.2.chance(self.1) {
            self.0.receive(now, from, datagram);
        }
    }

    fn tick(&mut self, now: u64, outbox: &mut Outbox) -> u64 {
        self.0.tick(now, outbox)
    }

    fn report(&mut self) -> &mut Report {
        self.0.report()
    }
}

struct Side {
    output: Endpoint<Lossy<Publication>>,
    input: Endpoint<Lossy<Subscription>>,
    sent: u64,
    received: u64,
}

impl Side {
    fn offer(&mut self) -> bool {
        let mut message = [0; 64];
        message[..8].copy_from_slice(&self.sent.to_le_bytes());
        self.output.engine.0.offer(&message).map(|()| self.sent += 1).is_ok()
    }

    fn poll(&mut self) -> usize {
        self.input.turn();
        self.input.engine.0.poll(usize::MAX, |_, message| {
            assert_eq!(message[..8], self.received.to_le_bytes(), "a message is missing");
            self.received += 1;
        })
    }

    fn send_one(&mut self) {
        while !self.offer() {
            self.output.turn();
            self.input.turn();
        }
        self.output.transmit();
    }

    fn receive_one(&mut self) {
        loop {
            self.output.turn();
            if (0..64).any(|_| self.poll() > 0) {
                return;
            }
        }
    }
}

fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    Some(status.split_once("RssAnon:")?.1.split_whitespace().next()?.parse::<u64>().ok()? * 1024)
}

/// Repeats `work` for a while, twice; returns the results of the second run.
fn measure<T>(time: Duration, mut work: impl FnMut(&mut T)) -> T
where
    T: Default,
{
    let mut run = || {
        let (started, mut result) = (Instant::now(), T::default());
        while started.elapsed() < time {
            work(&mut result);
        }
        result
    };
    run();
    run()
}

fn main() -> Result<(), Box<dyn Error>> {
    let words: Vec<String> = std::env::args().collect();
    let (here, there, window): (SocketAddr, _, _) = (words[2].parse()?, words[3].parse()?, words[4].parse()?);
    let (time, loss) = (Duration::from_secs_f64(words[5].parse()?), words.get(6).map_or(Ok(0.0), |word| word.parse())?);
    std::thread::spawn(|| std::process::exit(std::io::stdin().lines().count() as i32));
    let (before, socket) = (resident_bytes(), SocketOptions { buffer_length: window, ..SocketOptions::default() });
    let publication = Publication::new(publication::Options { destinations: vec![there], ..Default::default() }, 1)?;
    let subscription = Subscription::new(here, subscription::Options { window, ..Default::default() }, 2)?;
    let mut side = Side {
        output: Endpoint::open((here.ip(), 0).into(), socket, |_| Ok(Lossy(publication, loss, Random(1))))?,
        input: Endpoint::open(here, socket, |_| Ok(Lossy(subscription, loss, Random(2))))?,
        sent: 0,
        received: 0,
    };
    match words[1].as_str() {
        "send" => loop {
            let _ = (0..1320).all(|_| side.offer());
            side.output.turn();
        },
        "echo" => loop {
            side.receive_one();
            side.send_one();
        },
        "count" => {
            side.receive_one();
            let count = measure(time, |count: &mut u32| *count += side.poll() as u32);
            let growth = resident_bytes().zip(before).map(|(after, before)| after - before).ok_or("no /proc")?;
            println!("{} {growth}", f64::from(count) / time.as_secs_f64());
        }
        _ => {
            let mut trips = measure(time, |trips: &mut Vec<Duration>| {
                let started = Instant::now();
                side.send_one();
                side.receive_one();
                trips.push(started.elapsed());
            });
            trips.sort_unstable();
            println!("{}", trips[trips.len() / 2].as_nanos());
        }
    }
    Ok(())
}
