//! What the client of every back end needs when it is made, and how that fails.

use std::sync::Arc;
use std::time::Duration;

use payment::payout::settings::Settings;
use world::Clock;
use world::clock::SystemClock;
use world::disk::{Disk, RealDisk};
use world::net::{Authorities, Net, Proxy, TcpNet, WebClient, WebUrl};

/// Time that a back end has for a connection, and again for an answer.
pub const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// The outside world, as a back end's client needs it.
pub struct Surroundings<'a> {
    pub disk: &'a dyn Disk,
    /// A network that adds no TLS of its own.
    pub net: Arc<dyn Net>,
    pub clock: Arc<dyn Clock>,
}

/// Reason why a back end's client cannot be made. It names the setting or the file, and the fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SetupError(pub String);

impl Surroundings<'_> {
    /// Returns this machine's disk, network and clock.
    pub fn real() -> Surroundings<'static> {
        Surroundings { disk: &RealDisk, net: Arc::new(TcpNet), clock: Arc::new(SystemClock::new()) }
    }

    /// Returns the back end's URL, and a client that trusts the CA of the settings or those of this machine.
    pub fn web_client(&self, settings: &Settings) -> Result<(WebUrl, WebClient), SetupError> {
        let missing =
            || SetupError(format!("payout.url: the back end {} needs it: add it", settings.backend));
        let text = settings.url.as_ref().ok_or_else(missing)?;
        let bad_url = |why: String| SetupError(format!("cannot use the URL {text:?}: {why}"));
        let url = text.parse::<WebUrl>().map_err(|error| bad_url(error.to_string()))?;
        let authorities = match &settings.ca_file {
            None => Authorities::System,
            Some(file) => {
                let bad_file =
                    |why: String| SetupError(format!("cannot use the CA {}: {why}", file.display()));
                let pem = world::text::read(self.disk, file).map_err(|error| bad_file(error.to_string()))?;
                Authorities::from_pem(&pem).map_err(|error| bad_file(error.to_string()))?
            }
        };
        let mut net = Arc::clone(&self.net);
        if let Some(proxy) = &settings.proxy {
            let proxy =
                proxy.parse::<Proxy>().map_err(|error| SetupError(format!("payout.proxy: {error}")))?;
            net = proxy.over(net);
        }
        let client = WebClient::new(net, &url, &authorities, ANSWER_WITHIN);
        Ok((url, client.map_err(|error| bad_url(error.to_string()))?))
    }
}
