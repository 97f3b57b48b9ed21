//! The files of the shipped balancer: nginx with `deploy/nginx`.
//!
//! ```text
//!   nginx.conf  hongbao.conf  hongbao/probe.sh  hongbao/nodes  hongbao/ca.crt  hongbao/site.crt  hongbao/site.key
//! ```
//! Invariant: `run.sh` takes up any change of these files without dropping a call.

use std::path::PathBuf;

use admin::config::{Cluster, Node, SITE};
use admin::error::{Context, ErrorKind, OpError, Result};
use shell::bundle::Bundle;
use world::disk::{Disk, RealDisk};
use world::subject::NodeRole;
use world::wrap;

pub const RUN_SCRIPT: &str = include_str!("../../nginx/run.sh");
pub const PORT: u16 = 443;
const MAIN_SETTINGS: &str = include_str!("../../nginx/nginx.conf");
const SETTINGS: &str = include_str!("../../nginx/hongbao.conf");
const PROBE_SCRIPT: &str = include_str!("../../nginx/probe.sh");
/// A pod has no right to bind [`PORT`]. The chart's service leads here.
const PORT_IN_POD: u16 = 8443;

/// Returns true for a node to which the balancer can send all of a user's calls.
pub fn serves_all_calls(node: &Node) -> bool {
    node.plays(NodeRole::Access) && node.plays(NodeRole::Opener)
}

/// Checks that every node that users call can take all their calls.
pub fn check_roles(nodes: &[Node]) -> Result<()> {
    let Some(Node { id, .. }) = nodes.iter().find(|node| node.has_users() && !serves_all_calls(node)) else {
        return Ok(());
    };
    let message =
        format!("the shipped balancer needs both roles access and opener at {id}: add one, or use your own");
    Err(OpError::new(ErrorKind::Invalid, message))
}

/// Returns the balancers' bundle. `Invalid` if they could not serve this cluster.
pub fn bundle(cluster: &Cluster) -> Result<Bundle> {
    let tls =
        cluster.tls_dir.as_ref().context(ErrorKind::Invalid, "balancers need tls_dir in cluster.toml")?;
    check_roles(&cluster.nodes)?;
    if tls.join("edge.crt").exists() {
        let message =
            "the balancers cannot verify tls/edge.crt: rename it and its key to site.crt and site.key";
        return Err(OpError::new(ErrorKind::Invalid, message));
    }
    let read = |name: String| {
        let file = tls.join(name);
        RealDisk
            .read(&file)
            .context(ErrorKind::NotFound, format_args!("the balancers need {}", file.display()))
    };
    let chain = world::text::normalized(&read(format!("{SITE}.crt"))?).to_vec();
    let key =
        wrap::unwrapped(&read(format!("{SITE}.key"))?).context(ErrorKind::Denied, "unwrapping site.key")?;
    let pair =
        format!("{0}/{SITE}.crt and {0}/{SITE}.key are not a certificate and its key in PEM", tls.display());
    world::net::check_key_pair(&chain, &key).context(ErrorKind::Invalid, pair)?;

    let port = if cluster.kubernetes().is_some() { PORT_IN_POD } else { PORT };
    let settings = SETTINGS.replace(&format!("listen {PORT} "), &format!("listen {port} "));
    let edges = cluster.nodes.iter().filter(|node| node.has_users()).map(|node| format!("{}\n", node.edge));
    let files = [
        ("nginx.conf", MAIN_SETTINGS.into()),
        ("hongbao.conf", settings.into_bytes()),
        ("hongbao/probe.sh", PROBE_SCRIPT.into()),
        ("hongbao/nodes", edges.collect::<String>().into_bytes()),
        ("hongbao/ca.crt", read("ca.crt".to_owned())?),
        ("hongbao/site.crt", chain),
        ("hongbao/site.key", key.to_vec()),
    ];
    Ok(Bundle::of(files.map(|(name, content)| (PathBuf::from(name), content)).into()))
}
