//! A bare quorum of logs, to compare with what is built on them: batches go to one node, which sends them to
//! the others and confirms those that a majority has on disk. There are no elections and no reads.
//!
//! ```text
//! quorum serve PORT DIRECTORY [PORT OF ANOTHER NODE …]
//! quorum send PORT BYTES_IN_A_BATCH BATCHES             prints the seconds
//! ```

use std::io::{self, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorumkv_wal::{Batch, Epoch, Log, Mark, Options, Record, Writer};

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The maximum number of unconfirmed batches of a client.
const IN_FLIGHT: usize = 16;

/// Batches that stay in the log.
const RETAINED_BATCHES: u64 = 64;

/// The client that is notified of confirmed batches, if one is connected.
type Client = Arc<Mutex<Option<TcpStream>>>;

fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["serve", port, directory, others @ ..] => serve(port.parse()?, directory, others),
        ["send", port, bytes, batches] => {
            println!("{}", send(port.parse()?, bytes.parse()?, batches.parse()?)?.as_secs_f64());
            Ok(())
        }
        _ => Err("quorum serve PORT DIRECTORY [PORT …], or quorum send PORT BYTES BATCHES".into()),
    }
}

fn serve(port: u16, directory: &str, others: &[&str]) -> Result<(), Failure> {
    let (log, _) = Log::open(directory, Options::default(), 0)?;
    let (durable, positions) = channel();
    let own = durable.clone();
    let mut writer = log.spawn(
        move |group| {
            let newest: Option<u64> = group.tickets.last().copied();
            // The receiver is gone when the process exits.
            let _ = newest.map(|index| own.send((0, index)));
        },
        |error| eprintln!("the log has failed: {error}"),
    )?;
    let mut followers = Vec::new();
    for (number, port) in (1..).zip(others) {
        let stream = connect(port.parse()?)?;
        let (answers, durable) = (stream.try_clone()?, durable.clone());
        followers.push(stream);
        thread::spawn(move || follow(answers, number, &durable));
    }
    let client = Client::default();
    let (nodes, to) = (1 + others.len(), Arc::clone(&client));
    thread::spawn(move || confirm(&positions, nodes, &to));
    let listener = TcpListener::bind(("127.0.0.1", port))?;
    let mut index = 0_u64;
    for stream in listener.incoming() {
        let mut stream = stream?;
        stream.set_nodelay(true)?;
        stream.write_all(&index.to_be_bytes())?;
        *client.lock() = Some(stream.try_clone()?);
        take(stream, &mut index, &mut writer, &mut followers)?;
    }
    Ok(())
}

/// Receives batches until the connection closes.
fn take(
    stream: TcpStream,
    index: &mut u64,
    writer: &mut Writer<u64>,
    followers: &mut [TcpStream],
) -> Result<(), Failure> {
    let mut stream = BufReader::with_capacity(1 << 16, stream);
    let mut length = [0; 4];
    while stream.read_exact(&mut length).is_ok() {
        let mut payload = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut payload)?;
        for follower in &mut *followers {
            follower.write_all(&length)?;
            follower.write_all(&payload)?;
        }
        *index += 1;
        let mark = Mark { epoch: Epoch { counter: 1, node: 1 }, index: *index };
        let records = vec![Record::Entry { mark, payload: payload.into() }];
        writer.submit(Batch { records, ticket: *index }).map_err(|error| error.to_string())?;
        writer.trim(index.saturating_sub(RETAINED_BATCHES));
    }
    Ok(())
}

/// Receives another node's durable position.
fn follow(mut answers: TcpStream, number: usize, durable: &Sender<(usize, u64)>) {
    let mut index = [0; 8];
    while answers.read_exact(&mut index).is_ok() && durable.send((number, u64::from_be_bytes(index))).is_ok()
    {
    }
}

/// Sends the client the position that is durable on a majority.
fn confirm(positions: &Receiver<(usize, u64)>, nodes: usize, client: &Client) {
    let (mut known, mut confirmed) = (vec![0; nodes], 0);
    for (node, index) in positions {
        known[node] = index;
        let mut sorted = known.clone();
        sorted.sort_unstable();
        let majority = sorted[(nodes - 1) / 2];
        if majority > confirmed {
            confirmed = majority;
            if let Some(stream) = &mut *client.lock() {
                // It may have disconnected.
                let _ = stream.write_all(&confirmed.to_be_bytes());
            }
        }
    }
}

fn connect(port: u16) -> io::Result<TcpStream> {
    let begun = Instant::now();
    let mut stream = loop {
        match TcpStream::connect(("127.0.0.1", port)) {
            Err(_) if begun.elapsed() < Duration::from_secs(10) => thread::sleep(Duration::from_millis(20)),
            connected => break connected?,
        }
    };
    stream.set_nodelay(true)?;
    // Its position, which is 0 for the first connection.
    stream.read_exact(&mut [0; 8])?;
    Ok(stream)
}

fn send(port: u16, bytes: u32, batches: u64) -> Result<Duration, Failure> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_nodelay(true)?;
    let mut index = [0; 8];
    stream.read_exact(&mut index)?;
    let last = u64::from_be_bytes(index) + batches;
    let (place, places) = sync_channel(IN_FLIGHT);
    let mut answers = stream.try_clone()?;
    let begun = Instant::now();
    let reading = thread::spawn(move || -> io::Result<()> {
        let mut confirmed = last - batches;
        while confirmed < last {
            answers.read_exact(&mut index)?;
            let upto = u64::from_be_bytes(index);
            for _ in confirmed..upto {
                // The sender has put one in for each batch.
                let _ = places.recv();
            }
            confirmed = upto;
        }
        Ok(())
    });
    let batch = [&bytes.to_be_bytes()[..], &vec![b'x'; bytes as usize]].concat();
    for _ in 0..batches {
        place.send(())?;
        stream.write_all(&batch)?;
    }
    reading.join().map_err(|_| "the thread that reads answers has panicked")??;
    Ok(begun.elapsed())
}
