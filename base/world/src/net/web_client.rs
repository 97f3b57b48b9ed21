//! Calls one server outside the cluster many times, such as a payment provider.
//!
//! Invariants: the server has proved its name by TLS, or is on this machine. An answer is bounded in size and
//! time. No redirect is followed, and no request is repeated: that is the caller's decision.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderMap, Method, Request, Response, header};
use http_body_util::Full;
use parking_lot::Mutex;

use super::dialler::{Authorities, Dialler, FetchError, WebUrl};
use super::http_client::{Answer, HttpClient, HttpError, connect};
use super::transport::{Connection, Incoming, Net};

/// Maximum size of an answer's body, unless the client has a limit of its own.
const ANSWER_BYTES_MAX: usize = 64 << 10;
/// Maximum number of connections that are kept for later calls.
const IDLE_MAX: usize = 256;

pub struct WebRequest {
    pub method: Method,
    /// Path and query.
    pub target: String,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// A client with as many connections as it has calls under way.
pub struct WebClient {
    net: Arc<dyn Net>,
    address: String,
    /// Value of the header `host`.
    authority: String,
    /// Time for connecting, and again for the answer.
    deadline: Duration,
    /// Maximum time for connecting, and without progress afterwards.
    patience: Option<Duration>,
    answer_bytes_max: usize,
    idle: Mutex<Vec<HttpClient>>,
}

impl WebClient {
    /// Creates a client for the server of `url`. `net` must not add TLS of its own.
    pub fn new(
        net: Arc<dyn Net>,
        url: &WebUrl,
        authorities: &Authorities,
        deadline: Duration,
    ) -> Result<WebClient, FetchError> {
        let dialler = Dialler::new(url.clone(), authorities)?;
        let client = WebClient::over(Arc::new(OneServer { net, dialler }), &url.address, deadline);
        Ok(WebClient { authority: url.authority.clone(), ..client })
    }

    /// Creates a client that adds no TLS, for a network that needs none, such as the simulator's.
    pub fn over(net: Arc<dyn Net>, address: &str, deadline: Duration) -> WebClient {
        let address = address.to_owned();
        WebClient {
            net,
            authority: address.clone(),
            address,
            deadline,
            patience: None,
            answer_bytes_max: ANSWER_BYTES_MAX,
            idle: Mutex::default(),
        }
    }

    /// Sets the maximum size of an answer's body.
    #[must_use]
    pub fn with_answer_limit(self, answer_bytes_max: usize) -> WebClient {
        WebClient { answer_bytes_max, ..self }
    }

    /// Gives a call up once the server has been silent for `patience`. The deadline can then be long enough for
    /// a large body on a slow line.
    #[must_use]
    pub fn with_patience(self, patience: Duration) -> WebClient {
        WebClient { patience: Some(patience), ..self }
    }

    /// Sends one request and waits for the whole answer. An answer with any status is not an error.
    pub fn call(&self, request: WebRequest) -> BoxFuture<'_, Result<Answer, HttpError>> {
        Box::pin(async move {
            let idle = self.idle.lock().pop();
            let new = || HttpClient::new(Arc::clone(&self.net), &self.address).watched(self.patience);
            let mut client = idle.unwrap_or_else(new);
            let request = self.build(request);
            let answer = client.exchange(request, self.answer_bytes_max, self.deadline).await?;
            let mut idle = self.idle.lock();
            if idle.len() < IDLE_MAX {
                idle.push(client);
            }
            Ok(answer)
        })
    }

    /// Sends one request on a new connection, and returns when the answer's head has arrived. The caller bounds
    /// the time and the body. Only after [`FetchError::Broken`] may the server have seen the request.
    pub(super) async fn begin(
        &self,
        request: WebRequest,
    ) -> Result<Response<hyper::body::Incoming>, FetchError> {
        let request = self.build(request).map_err(|error| FetchError::Broken(error.into()))?;
        let connected = connect(&*self.net, &self.address, None).await;
        // `OneServer` has wrapped the dialler's error.
        let mut sender = connected.map_err(|error| error.downcast().unwrap_or_else(FetchError::Connect))?;
        sender.send_request(request).await.map_err(|error| FetchError::Broken(error.into()))
    }

    fn build(&self, request: WebRequest) -> http::Result<Request<Full<Bytes>>> {
        let WebRequest { method, target, headers, body } = request;
        let mut request = Request::builder()
            .method(method)
            .uri(target)
            .header(header::HOST, &self.authority)
            .header(header::USER_AGENT, "hongbao");
        for (name, value) in &headers {
            request = request.header(name, value);
        }
        request.body(Full::new(body))
    }
}

/// A network on which every connection leads to one verified server.
struct OneServer {
    net: Arc<dyn Net>,
    dialler: Dialler,
}

#[async_trait]
impl Net for OneServer {
    async fn listen(&self, _address: &str) -> io::Result<Incoming> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn look_up(&self, address: &str) -> io::Result<()> {
        self.net.look_up(address).await
    }

    async fn connect(&self, _address: &str) -> io::Result<Connection> {
        self.dialler.connect(&*self.net).await.map_err(|error| match error {
            FetchError::Connect(error) => error,
            error => io::Error::other(error),
        })
    }
}
