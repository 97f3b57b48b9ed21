//! Real sockets on threads for users, with io_uring where the system has it and without.

use futures_util::future::join_all;
use rand::{Rng, RngExt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::*;
use crate::rng::Seed;

/// Plays a scene with each kind of batches.
async fn check(scene: impl AsyncFn(&UserThreads)) {
    for batcher in [Batcher::new, Batcher::default] {
        let threads = UserThreads::with(1, batcher).expect("threads");
        timeout(Duration::from_secs(60), scene(&threads)).await.expect("nothing hangs");
    }
}

/// Connects to a task on `threads`, whose socket is soon full.
async fn connect<F>(
    threads: &UserThreads,
    serve: impl FnOnce(Socket) -> F,
) -> (TcpStream, JoinHandle<F::Output>)
where
    F: Future<Output: Send> + Send + 'static,
{
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_send_buffer_size(64 << 10).and(socket.bind(([127, 0, 0, 1], 0).into())).expect("bound");
    let listener = socket.listen(1).expect("it listens");
    let client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("connected");
    let (server, _) = listener.accept().await.expect("accepted");
    client.set_nodelay(true).and(server.set_nodelay(true)).expect("set");
    (client, threads.next().spawn(serve(Socket::new(server))))
}

/// Sends back what comes, in pieces of this size, and drops the socket at the end.
async fn echo(mut socket: Socket, piece: u64) -> io::Result<()> {
    loop {
        let mut bytes = Vec::new();
        if (&mut socket).take(piece).read_to_end(&mut bytes).await? == 0 {
            return Ok(());
        }
        socket.write_all(&bytes).await?;
    }
}

#[tokio::test]
async fn every_byte_comes_back_in_order_whatever_the_pieces_and_however_late_it_is_read() {
    check(async |threads| {
        let client = async |number| {
            let mut chance = Seed::from_number(7).stream(number);
            let mut sent = vec![0; chance.random_range(0..600_000)];
            let mut back = Vec::new();
            chance.fill_bytes(&mut sent);
            let piece = [100, 3_000, 4_097, 50_000][number as usize % 4];
            let (mut client, server) = connect(threads, |socket| echo(socket, piece)).await;
            let (mut from, mut to) = client.split();
            let send = async { to.write_all(&sent).await.and(to.shutdown().await) };
            let receive = async {
                sleep(Duration::from_millis(chance.random_range(0..300))).await;
                from.read_to_end(&mut back).await
            };
            tokio::try_join!(send, receive).expect("no error");
            assert!(sent == back, "{} of {} bytes came back to client {number}", back.len(), sent.len());
            server.await.expect("no panic").expect("no error");
        };
        join_all((0..150).map(client)).await;
    })
    .await;
}

#[tokio::test]
async fn last_words_leave_with_the_socket_and_never_reach_the_next_one_in_its_place() {
    check(async |threads| {
        let client = async |number: u64| {
            let (mut client, _) =
                connect(threads, async move |mut socket| socket.write_u64(number).await).await;
            let mut heard = Vec::new();
            client.read_to_end(&mut heard).await.expect("read");
            assert_eq!(heard, number.to_be_bytes());
        };
        join_all((0..200).map(client)).await;
    })
    .await;
}

#[tokio::test]
async fn a_close_is_read_only_when_all_that_was_written_has_left() {
    check(async |threads| {
        let (is_full, full) = tokio::sync::oneshot::channel();
        let fill = async |mut socket: Socket| {
            let mut written = 0;
            while let Ok(count) = timeout(Duration::from_millis(300), socket.write(&[7; 1_000])).await {
                written += count.expect("written");
            }
            is_full.send(written).expect("the test waits");
            socket.read(&mut [0]).await
        };
        let (mut client, _) = connect(threads, fill).await;
        client.shutdown().await.expect("closed");
        let written = full.await.expect("the buffers are bounded");
        sleep(Duration::from_millis(100)).await;
        assert_eq!(client.read_to_end(&mut Vec::new()).await.expect("read"), written);
    })
    .await;
}

#[tokio::test]
async fn a_client_that_does_not_read_is_not_read_and_its_reset_ends_the_task() {
    check(async |threads| {
        for piece in [100, 50_000] {
            let (mut client, server) = connect(threads, |socket| echo(socket, piece)).await;
            let mut sent = 0;
            while let Ok(count) = timeout(Duration::from_millis(300), client.write(&[7; 8_192])).await {
                sent += count.expect("sent");
                assert!(sent < 128 << 20, "more than the kernel keeps");
            }
            drop(client);
            server.await.expect("no panic").expect_err("it was reset");
        }
    })
    .await;
}

#[tokio::test]
async fn the_wait_is_that_of_the_line_and_work_at_home_does_not_stand_in_it() {
    check(async |threads| {
        let slow = async |mut socket: Socket| {
            while socket.read(&mut [0; 8_192]).await.is_ok_and(|count| 0 < count) {
                std::thread::sleep(Duration::from_millis(1));
                let _ = socket.write_u8(0).await;
            }
        };
        let (mut clients, servers): (Vec<_>, Vec<_>) =
            join_all((0..200).map(|_| connect(threads, slow))).await.into_iter().unzip();
        for client in &mut clients {
            client.write_all(&[0; 20_000]).await.expect("sent");
        }
        while threads.wait() < Duration::from_millis(150) {
            sleep(Duration::from_millis(1)).await;
        }
        let place = threads.next().spawn(at_home(async { std::thread::current().id() }));
        assert_eq!(place.await.expect("no panic"), std::thread::current().id());
        drop(clients);
        join_all(servers).await;
        while !threads.wait().is_zero() {
            sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn calls_that_one_connection_makes_tasks_of_wait_too() {
    check(async |threads| {
        let like_http2 = async |mut socket: Socket| {
            while socket.read_u8().await.is_ok() {
                join_all(
                    (0..50).map(|_| tokio::spawn(async { std::thread::sleep(Duration::from_millis(1)) })),
                )
                .await;
                let _ = socket.write_u8(0).await;
            }
        };
        let (mut client, _) = connect(threads, like_http2).await;
        let mut wait = Duration::ZERO;
        while wait < Duration::from_millis(50) {
            client.write_u8(0).await.expect("sent");
            sleep(Duration::from_millis(20)).await;
            wait = threads.wait();
            client.read_u8().await.expect("answered");
        }
    })
    .await;
}

#[tokio::test]
async fn expedited_requests_pass_the_line_and_leave_it_half_of_the_turns() {
    const COMMON: usize = 150;
    check(async |threads| {
        let order = Arc::new(parking_lot::Mutex::new(Vec::new()));
        let mut clients = Vec::new();
        for number in 0..COMMON + 64 {
            let order = Arc::clone(&order);
            let serve = async move |socket| {
                let mut connection = crate::net::Connection::new(socket, None);
                if COMMON <= number {
                    connection.expedite();
                }
                connection.write_u8(0).await.and(connection.read_u8().await).expect("asked");
                order.lock().push(COMMON <= number);
            };
            clients.push(connect(threads, serve).await);
            clients[number].0.read_u8().await.expect("greeted");
        }
        // From the thread itself, so that all stand in line before any is read.
        let ask = async move {
            clients.iter().for_each(|(client, _)| assert_eq!(rustix::io::write(client, &[0]), Ok(1)));
            join_all(clients.iter_mut().map(|(_, server)| server)).await
        };
        threads.next().spawn(ask).await.expect("no panic");
        let expedited = |read: &[bool]| read.iter().filter(|is| **is).count();
        assert_eq!(order.lock().chunks(64).map(expedited).collect::<Vec<_>>(), [32, 32, 0, 0]);
    })
    .await;
}
