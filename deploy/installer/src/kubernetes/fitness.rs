//! Judges whether a cluster of Kubernetes can run the parts. Pure.
//!
//! Invariant: a zone without a machine that takes pods counts as lost.

use admin::config::{Cluster, Kubernetes, Location};
use serde_json::Value;

const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";

/// Returns the objects in a list of `kubectl get`.
pub fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list["items"].as_array().into_iter().flatten()
}

fn takes_pods(machine: &Value) -> bool {
    let mut conditions = machine["status"]["conditions"].as_array().into_iter().flatten();
    machine["spec"]["unschedulable"] != true
        && conditions.any(|it| it["type"] == "Ready" && it["status"] == "True")
}

/// Returns what is missing, by the lists of Kubernetes' machines and storage classes.
pub fn findings(
    cluster: &Cluster,
    kubernetes: &Kubernetes,
    machines: &Value,
    classes: &Value,
) -> Vec<String> {
    let mut found = Vec::new();
    for (zone, label) in &kubernetes.zones {
        if !items(machines).any(|it| it["metadata"]["labels"][ZONE_LABEL] == **label && takes_pods(it)) {
            found.push(format!(
                "zone {zone} is lost: no machine with {ZONE_LABEL}={label} is ready and takes pods; see `kubectl get \
                 nodes -L {ZONE_LABEL}`"
            ));
        }
    }
    let names_class =
        kubernetes.values.get("storage").is_some_and(|storage| storage.get("className").is_some());
    if !names_class && !items(classes).any(|class| class["metadata"]["annotations"][DEFAULT_CLASS] == "true")
    {
        found.push(
            "there is no default storage class: set values.storage.className in [install.kubernetes]"
                .to_owned(),
        );
    }
    if let Some(Ok(Location::Directory(_))) = cluster.backup.as_ref().map(|backup| backup.location()) {
        found.push("backup.url: the treasury's pod cannot reach a directory: use a bucket".to_owned());
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_drained_or_dead_zone_and_a_missing_storage_class_are_found() {
        let cluster = serde_json::from_value(json!({ "name": "gala", "session_public_key": "", "node": [] }));
        let kubernetes =
            json!({ "namespace": "gala", "image": "hongbao", "zones": { "a": "x", "b": "y", "c": "z" } });
        let machine = |zone: &str, is_drained: bool, ready: &str| {
            json!({
                "metadata": { "labels": { ZONE_LABEL: zone } }, "spec": { "unschedulable": is_drained },
                "status": { "conditions": [{ "type": "Ready", "status": ready }] },
            })
        };
        let machines = json!({ "items": [machine("x", false, "True"), machine("y", true, "True"), machine("z", false, "Unknown")] });
        let kubernetes = serde_json::from_value(kubernetes).expect("a table");
        let found = findings(&cluster.expect("a cluster"), &kubernetes, &machines, &Value::Null);
        let starts = ["zone b is lost", "zone c is lost", "there is no default"];
        assert_eq!(found.len(), starts.len(), "{found:?}");
        assert!(found.iter().zip(starts).all(|(finding, start)| finding.starts_with(start)), "{found:?}");
    }
}
