//! `nbmq-peer KIND bind|connect ADDRESS` sends each line of its input as a message, and prints each message that it
//! receives to standard error (the crate writes to standard output). Parts are separated by spaces.

use std::error::Error;
use std::sync::mpsc::{TryRecvError, channel};
use std::time::Duration;

use nbmq::{AsSocket, Dealer, Dish, Radio, SafeDealer, Socket};

fn run<T: AsSocket>(mode: &str, address: &str) -> Result<(), Box<dyn Error>> {
    let builder = Socket::<T>::new().set_peer_heartbeat_ivl(0.1).set_safe_resent_limit(1000);
    let mut socket = if mode == "bind" { builder.bind(address)? } else { builder.connect(address)? };
    let (sender, lines) = channel();
    std::thread::spawn(move || std::io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
    eprintln!("ready");
    loop {
        // It fails while the other side is restarting.
        let _ = socket.tick();
        while let Ok(parts) = socket.recv() {
            eprintln!("{}", String::from_utf8(parts.join(&b' '))?);
        }
        match lines.try_recv() {
            Ok(line) => socket.send(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>())?,
            Err(TryRecvError::Empty) => std::thread::sleep(Duration::from_millis(1)),
            Err(TryRecvError::Disconnected) => return Ok(()),
        }
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let run = match arguments[1].as_str() {
        "Dealer" => run::<Dealer>,
        "SafeDealer" => run::<SafeDealer>,
        "Radio" => run::<Radio>,
        _ => run::<Dish>,
    };
    run(&arguments[2], &arguments[3])
}
