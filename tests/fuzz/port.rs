//! Calls to the gRPC services of a port, in memory and in simulated time.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use tokio::time::sleep;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use world::mux::Call;

/// Least id of a call that goes to a service. Inputs without one are a hundred times faster.
const FIRST_ID: u64 = 128;
const CALLS_MAX: usize = 32;
/// Methods that hash a password. They have a target of their own.
pub const SLOW: [&str; 3] = ["/Authenticate", "/UserAdd", "/UserChangePassword"];

/// Returns the paths of the methods in these folders of the project.
pub fn methods(folders: &[&str]) -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let paths = folders.iter().flat_map(|folder| kvsvr::testing::methods(&root.join(folder)));
    paths.filter(|path| !SLOW.iter().any(|slow| path.ends_with(slow))).collect()
}

/// Makes calls one after the other; the id chooses the method, and neighbours with one id are messages of one stream.
/// Streams stay open, and all answers are read. A panic in any task is a finding.
pub fn call<S>(calls: &[Call], methods: &[String], start: impl AsyncFnOnce() -> S)
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    let calls: Vec<&Call> = calls.iter().filter(|call| FIRST_ID <= call.id).take(CALLS_MAX).collect();
    if calls.is_empty() {
        return;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.expect("a runtime").block_on(async {
        let mut port = start().await;
        for messages in calls.chunk_by(|one, other| one.id == other.id) {
            let path = &methods[((messages[0].id - FIRST_ID) % methods.len() as u64) as usize];
            let frames: Vec<_> = messages.iter().map(|call| frame(&call.body)).collect();
            let open_for = if messages.len() > 1 { Duration::from_secs(1) } else { Duration::ZERO };
            let end = stream::once(sleep(open_for)).filter_map(|()| async { None });
            let body = Body::new(StreamBody::new(stream::iter(frames).chain(end)));
            let request = http::Request::post(path).header("content-type", "application/grpc");
            let answer = port.call(request.version(http::Version::HTTP_2).body(body).expect("a request"));
            tokio::spawn(async move {
                let Ok(answer) = answer.await;
                drop(answer.into_body().collect().await);
            });
            sleep(Duration::from_millis(5)).await;
        }
        sleep(Duration::from_secs(2)).await;
    });
}

pub fn frame(message: &[u8]) -> Result<Frame<Bytes>, Infallible> {
    let mut frame = vec![0];
    frame.put_u32(message.len() as u32);
    frame.put_slice(message);
    Ok(Frame::data(frame.into()))
}
