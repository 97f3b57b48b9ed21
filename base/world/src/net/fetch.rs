//! Fetches one small document from a server outside the cluster, such as a login service's keys.
//!
//! Invariants: those of [`WebClient`]. A fetch has one deadline for all its steps, and leaves no connection open.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use http_body_util::{BodyExt, LengthLimitError, Limited};

use super::dialler::{Authorities, FetchError, WebUrl};
use super::transport::Net;
use super::web_client::{WebClient, WebRequest};

/// A `GET` of one document.
#[derive(Clone, Debug)]
pub struct Fetch {
    pub url: WebUrl,
    pub authorities: Authorities,
    pub bytes_max: usize,
    /// Time for everything, from the connection to the last byte.
    pub deadline: Duration,
}

impl Fetch {
    /// Returns the body of an answer with status 200. `net` must not add TLS of its own.
    pub fn send(&self, net: Arc<dyn Net>) -> BoxFuture<'_, Result<Bytes, FetchError>> {
        Box::pin(async move {
            let client = WebClient::new(Arc::clone(&net), &self.url, &self.authorities, self.deadline)?;
            net.look_up(&self.url.address).await.map_err(FetchError::Connect)?;
            let fetched = tokio::time::timeout(self.deadline, self.get(&client)).await;
            fetched.unwrap_or(Err(FetchError::TimedOut(self.deadline)))
        })
    }

    async fn get(&self, client: &WebClient) -> Result<Bytes, FetchError> {
        let target = self.url.target().to_owned();
        let headers = HeaderMap::from_iter([(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"))]);
        let request = WebRequest { method: Method::GET, target, headers, body: Bytes::new() };
        let (head, body) = client.begin(request).await?.into_parts();
        if head.status.is_redirection()
            && let Some(location) = head.headers.get(header::LOCATION)
        {
            return Err(FetchError::Redirected(String::from_utf8_lossy(location.as_bytes()).into_owned()));
        }
        if head.status != StatusCode::OK {
            return Err(FetchError::Status(head.status));
        }
        match Limited::new(body, self.bytes_max).collect().await {
            Ok(body) => Ok(body.to_bytes()),
            Err(error) if error.is::<LengthLimitError>() => Err(FetchError::TooLarge(self.bytes_max)),
            Err(error) => Err(FetchError::Broken(error)),
        }
    }
}

#[cfg(test)]
mod tests;
