//! Tests that every method of the etcd port is in the rights table, and that callers without the right are
//! rejected.

use std::collections::BTreeSet;
use std::path::Path;

use tonic::client::Grpc;
use tonic::transport::Channel;
use world::UnixMs;
use world::clock::ManualClock;
use world::codec::SmallCodec;

use super::*;
use crate::testing::trio::Trio;

/// Returns the paths of all methods in the protocol files, but for those of the peers port.
fn methods() -> BTreeSet<String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("proto");
    ["etcd", "grpc"].into_iter().flat_map(|name| crate::testing::methods(&folder.join(name))).collect()
}

#[test]
fn every_method_has_a_row_and_every_row_a_method() {
    let methods = methods();
    let missing: Vec<&String> = methods.iter().filter(|path| right(path).is_none()).collect();
    assert!(missing.is_empty(), "say in world::rights who may call {missing:?}");
    // The files of reflection are its library's.
    for (service, method) in
        Etcd.calls().filter(|(kind, _)| *kind != "GET" && !kind.starts_with("grpc.reflection."))
    {
        let path = format!("/{service}/{method}");
        assert!(methods.contains(&path), "{path} is no method");
    }
}

/// Said apart from the table, which the other tests believe.
#[test]
fn what_concerns_the_whole_cluster_is_for_root() {
    let for_others = ["Alarm", "MemberList", "Authenticate", "UserGet", "RoleGet"];
    let services = ["/etcdserverpb.Maintenance/", "/etcdserverpb.Cluster/", "/etcdserverpb.Auth/"];
    for path in methods() {
        let method = services.iter().find_map(|service| path.strip_prefix(*service));
        if method.is_some_and(|method| !for_others.contains(&method)) || path == "/etcdserverpb.KV/Compact" {
            assert_eq!(right(&path), Some(Root), "{path}");
        }
    }
}

/// The message with which an empty request is refused; nothing if it is not.
async fn refusal(channel: &Channel, path: &str, token: &str) -> String {
    let mut request = Request::new(());
    if !token.is_empty() {
        request.metadata_mut().insert("token", token.parse().expect("a token is plain text"));
    }
    let mut client = Grpc::new(channel.clone());
    client.ready().await.expect("the member listens");
    let path = path.parse().expect("a path");
    match client.server_streaming(request, path, SmallCodec::<(), ()>::default()).await {
        Ok(_) => String::new(),
        Err(status) => status.message().to_owned(),
    }
}

#[tokio::test]
async fn callers_without_the_right_are_refused() {
    let trio = Trio::start(Arc::new(ManualClock::at(UnixMs(1)))).await;
    let channel = trio.channel(1).await;
    let mut auth = auth_client::AuthClient::new(channel.clone());
    for name in ["root", "ann"] {
        let name = name.to_owned();
        let password = "x".to_owned();
        let user = AuthUserAddRequest { name, password, ..AuthUserAddRequest::default() };
        auth.user_add(user).await.expect("added");
    }
    let root = AuthUserGrantRoleRequest { user: "root".to_owned(), role: "root".to_owned() };
    auth.user_grant_role(root).await.expect("granted");
    auth.auth_enable(AuthEnableRequest {}).await.expect("enabled");
    let ann = AuthenticateRequest { name: "ann".to_owned(), password: "x".to_owned() };
    let ann = auth.authenticate(ann).await.expect("the password is right").into_inner().token;
    let unnamed = Refusal::UserEmpty.text();
    let denied = Refusal::PermissionDenied.text();
    for path in methods() {
        match right(&path).expect("a row") {
            Anybody => assert_ne!(refusal(&channel, &path, "").await, unnamed, "{path}"),
            row @ (User | Root) => {
                assert_eq!(refusal(&channel, &path, "").await, unnamed, "{path}");
                // An empty request for a user or a role is about another one than ann.
                let permitted = row == User && !path.contains("Auth/");
                let expected = if permitted { "" } else { denied };
                assert_eq!(refusal(&channel, &path, &ann).await, expected, "{path}");
            }
            // The services' own tests have keys.
            Keys => {}
            other => panic!("{path}: this port knows no right {other:?}"),
        }
    }
}
