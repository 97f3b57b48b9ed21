//! A proxy in front of a wallet that holds one request or answer back, until the test passes it on or drops it.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leg {
    Request,
    Answer,
}

/// A message that the tap holds. Dropping it loses the message.
pub struct Held {
    go: Sender<()>,
    passed: Receiver<()>,
}

impl Held {
    /// Sends the message on, and waits until the wallet has answered or the payer has been sent the answer.
    pub fn pass_on(self) {
        self.go.send(()).expect("the tap holds the message");
        self.passed.recv().expect("the message is passed on");
    }
}

struct Trap {
    /// Text in the body of the call that is to be caught.
    call: &'static str,
    leg: Leg,
    caught: Sender<Held>,
}

impl Trap {
    /// Hands the message to the test. Returns how to report that it was passed on, or an error if it is lost.
    fn spring(&self) -> io::Result<Sender<()>> {
        let (go, going) = channel();
        let (passing, passed) = channel();
        self.caught.send(Held { go, passed }).map_err(|_| io::Error::other("the test has ended"))?;
        going.recv().map_err(io::Error::other)?;
        Ok(passing)
    }
}

type Armed = Arc<Mutex<Option<Trap>>>;

pub struct Tap {
    pub port: u16,
    armed: Armed,
}

impl Tap {
    /// Starts a tap that forwards to the wallet at this port of loopback.
    pub fn before(wallet: u16) -> Tap {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let tap = Tap { port: listener.local_addr().expect("an address").port(), armed: Armed::default() };
        let armed = Arc::clone(&tap.armed);
        thread::spawn(move || {
            for payer in listener.incoming().flatten() {
                let armed = Arc::clone(&armed);
                thread::spawn(move || relay(payer, wallet, &armed));
            }
        });
        tap
    }

    /// Holds this leg of the next call whose body has the text `call`.
    pub fn hold(&self, call: &'static str, leg: Leg) -> Receiver<Held> {
        let (caught, catch) = channel();
        *self.armed.lock().expect("no holder panics") = Some(Trap { call, leg, caught });
        catch
    }
}

/// Relays calls until a connection ends or a message is lost.
fn relay(payer: TcpStream, wallet: u16, armed: &Armed) -> io::Result<()> {
    let mut payer = BufReader::new(payer);
    let mut wallet = BufReader::new(TcpStream::connect(("127.0.0.1", wallet))?);
    loop {
        let request = read_message(&mut payer)?;
        let trap = armed.lock().expect("no holder panics").take_if(|trap| request.contains(trap.call));
        let spring = |leg| trap.as_ref().filter(|trap| trap.leg == leg).map(Trap::spring).transpose();
        let held_request = spring(Leg::Request)?;
        wallet.get_mut().write_all(request.as_bytes())?;
        let answer = read_message(&mut wallet)?;
        let held_answer = spring(Leg::Answer)?;
        let answered = payer.get_mut().write_all(answer.as_bytes());
        if let Some(passing) = held_request.or(held_answer) {
            passing.send(()).map_err(io::Error::other)?;
        }
        answered?;
    }
}

/// Reads one HTTP message that has a `content-length`.
fn read_message(stream: &mut BufReader<TcpStream>) -> io::Result<String> {
    let mut message = String::new();
    while !message.ends_with("\r\n\r\n") {
        if stream.read_line(&mut message)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let length = message.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream.take(length.unwrap_or(0)).read_to_string(&mut message)?;
    Ok(message)
}
