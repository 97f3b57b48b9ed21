//! Tests the Auth service, and how authentication affects the other services.
//!
//! Not here: what etcdctl shows of users and roles. `tests/etcd/comparison.rs` compares that with etcd.

use std::fmt::Debug;

use futures_util::future::join_all;
use kvsvr::wire::authpb::{Permission, UserAddOptions};
use kvsvr::wire::election::election_client::ElectionClient;
use kvsvr::wire::election::{CampaignRequest, LeaderRequest, ProclaimRequest, ResignRequest};
use kvsvr::wire::etcdserverpb::auth_client::AuthClient;
use kvsvr::wire::lock::lock_client::LockClient;
use kvsvr::wire::lock::{LockRequest, UnlockRequest};

use super::*;

/// Insists on the refusal of a user whose roles do not permit something.
fn denied<T: Debug>(result: Result<T, Status>) {
    refused(result, Code::PermissionDenied, "etcdserver: permission denied");
}

fn by<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if !token.is_empty() {
        request.metadata_mut().insert("token", token.parse().expect("a token is plain text"));
    }
    request
}

/// The service as one user calls it.
struct Hands {
    channel: Channel,
    token: String,
}

impl Hands {
    fn auth(&self) -> AuthClient<Channel> {
        AuthClient::new(self.channel.clone())
    }

    async fn log_in(&self, name: &str, password: &str) -> Result<String, Status> {
        let request = AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
        Ok(self.auth().authenticate(request).await?.into_inner().token)
    }

    async fn as_user(&self, name: &str, password: &str) -> Hands {
        let token = self.log_in(name, password).await.expect("the password is right");
        Hands { channel: self.channel.clone(), token }
    }

    async fn add_user(&self, name: &str, password: &str) -> Result<(), Status> {
        let name = name.to_owned();
        let password = password.to_owned();
        let request = AuthUserAddRequest { name, password, ..AuthUserAddRequest::default() };
        self.auth().user_add(by(&self.token, request)).await.map(drop)
    }

    async fn add_role(&self, name: &str) -> Result<(), Status> {
        self.auth().role_add(by(&self.token, AuthRoleAddRequest { name: name.to_owned() })).await.map(drop)
    }

    async fn grant(&self, user: &str, role: &str) -> Result<(), Status> {
        let request = AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() };
        self.auth().user_grant_role(by(&self.token, request)).await.map(drop)
    }

    async fn permit(&self, role: &str, perm_type: i32, key: &str, end: &str) -> Result<(), Status> {
        let key = Bytes::from(key.to_owned());
        let range_end = Bytes::from(end.to_owned());
        let perm = Some(Permission { perm_type, key, range_end });
        let request = AuthRoleGrantPermissionRequest { name: role.to_owned(), perm };
        self.auth().role_grant_permission(by(&self.token, request)).await.map(drop)
    }

    async fn enable(&self) -> Result<(), Status> {
        self.auth().auth_enable(by(&self.token, AuthEnableRequest {})).await.map(drop)
    }

    async fn put(&self, key: &str, lease: i64) -> Result<(), Status> {
        let request = PutRequest { key: Bytes::from(key.to_owned()), lease, ..PutRequest::default() };
        KvClient::new(self.channel.clone()).put(by(&self.token, request)).await.map(drop)
    }
}

/// root (pw r) and ann (pw a), who may read [a, c) and write [b, d); enabled; root in hands.
async fn guarded(channel: Channel) -> Hands {
    let hands = Hands { channel, token: String::new() };
    hands.add_user("root", "r").await.expect("added");
    hands.grant("root", "root").await.expect("granted");
    hands.add_user("ann", "a").await.expect("added");
    hands.add_role("some").await.expect("added");
    hands.permit("some", 0, "a", "c").await.expect("permitted");
    hands.permit("some", 1, "b", "d").await.expect("permitted");
    hands.grant("ann", "some").await.expect("granted");
    hands.enable().await.expect("enabled");
    hands.as_user("root", "r").await
}

#[tokio::test]
async fn who_guesses_passwords_has_to_wait_and_many_who_know_theirs_log_in_at_once() {
    let (trio, _) = trio().await;
    let root = guarded(trio.channel(1).await).await;
    let logins = join_all((0..60).map(|_| root.log_in("ann", "a"))).await;
    let failed = logins.iter().find_map(|login| login.as_ref().err());
    assert!(failed.is_none(), "{failed:?}");
    // Nobody has these names, so that no password is hashed in vain here.
    let mut failures = 0;
    let refusal = loop {
        let refusal = root.log_in("nobody", "x").await.expect_err("there is no such user");
        match refusal.code() {
            Code::InvalidArgument => failures += 1,
            _ => break refusal,
        }
    };
    assert!((50..60).contains(&failures), "{failures}");
    for refusal in [Err(refusal), root.log_in("root", "r").await] {
        refused(refusal, Code::ResourceExhausted, "etcdserver: too many requests");
    }
    root.put("a", 0).await.expect("whoever has a token goes on");
}

#[tokio::test]
async fn transactions_leases_watches_and_alarms_are_no_way_round() {
    let (trio, _) = trio().await;
    let root = guarded(trio.channel(0).await).await;
    let ann = root.as_user("ann", "a").await;
    let mut kv = KvClient::new(ann.channel.clone());
    let put = |key: &'static str, prev_kv| {
        op(Op::RequestPut(PutRequest { key: Bytes::from(key), prev_kv, ..PutRequest::default() }))
    };
    let txn = |failure| by(&ann.token, TxnRequest { failure, ..TxnRequest::default() });
    kv.txn(txn(vec![put("b", true)])).await.expect("she may");
    denied(kv.txn(txn(vec![put("d", false)])).await);
    denied(kv.txn(txn(vec![put("c", true)])).await);
    let compare = Compare { key: "x".into(), ..Compare::default() };
    let peeking = TxnRequest { compare: vec![compare], ..TxnRequest::default() };
    denied(kv.txn(by(&ann.token, peeking)).await);

    let mut leases = LeaseClient::new(ann.channel.clone());
    leases.lease_grant(by(&ann.token, LeaseGrantRequest { ttl: 9, id: 1 })).await.expect("granted");
    root.put("x", 1).await.expect("root may do everything");
    denied(leases.lease_revoke(by(&ann.token, LeaseRevokeRequest { id: 1 })).await);
    denied(ann.put("b", 1).await);
    let ask = by(&ann.token, LeaseTimeToLiveRequest { id: 1, keys: true });
    denied(leases.lease_time_to_live(ask).await);
    let asks = by(&ann.token, tokio_stream::once(LeaseKeepAliveRequest { id: 1 }));
    let mut answers = leases.lease_keep_alive(asks).await.expect("a stream").into_inner();
    denied(answers.next().await.expect("an answer"));

    let watch = |key: &str| watched(WatchCreateRequest { key: key.to_owned().into(), ..Default::default() });
    let asks = tokio_stream::iter(vec![watch("a"), watch("x")]).chain(tokio_stream::pending());
    let told = WatchClient::new(ann.channel.clone()).watch(by(&ann.token, asks)).await;
    let mut told = told.expect("a stream").into_inner();
    let first = next(&mut told).await;
    assert!(first.created, "{first:?}");
    assert!(!first.canceled, "{first:?}");
    let second = next(&mut told).await;
    assert!(second.created, "{second:?}");
    assert!(second.canceled, "{second:?}");
    let text = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    assert_eq!((second.watch_id, second.cancel_reason.as_str()), (-1, text));

    let raise = AlarmRequest { action: AlarmAction::Activate as i32, member_id: 1, alarm: 1 };
    denied(MaintenanceClient::new(ann.channel.clone()).alarm(by(&ann.token, raise)).await);
}

#[tokio::test]
async fn locks_and_elections_take_the_rights_to_their_keys() {
    let (_trio, channel) = trio_and_channel(1).await;
    let root = guarded(channel.clone()).await;
    let ann = &root.as_user("ann", "a").await.token;
    let root = &root.token;
    let mut locks = LockClient::new(channel.clone());
    let mut elections = ElectionClient::new(channel);
    let lock = |name: &'static str| LockRequest { name: name.into(), lease: 0 };
    locks.lock(by(ann, lock("b"))).await.expect("she may");
    denied(locks.lock(by(ann, lock("x"))).await);
    let key = locks.lock(by(root, lock("x"))).await.expect("root may").into_inner().key;
    denied(locks.unlock(by(ann, UnlockRequest { key })).await);

    let campaign = || CampaignRequest { name: "y".into(), ..CampaignRequest::default() };
    denied(elections.campaign(by(ann, campaign())).await);
    let leader = elections.campaign(by(root, campaign())).await.expect("root may").into_inner().leader;
    denied(elections.proclaim(by(ann, ProclaimRequest { leader: leader.clone(), value: "v".into() })).await);
    denied(elections.resign(by(ann, ResignRequest { leader })).await);
    let election = || by(ann, LeaderRequest { name: "y".into() });
    denied(elections.leader(election()).await);
    denied(async { elections.observe(election()).await?.into_inner().message().await }.await);
}

#[tokio::test]
async fn a_token_ends_with_its_day_its_password_its_user_and_with_authentication() {
    let (trio, clock) = trio().await;
    let root = guarded(trio.channel(0).await).await;
    let ended = |result| refused::<()>(result, Code::Unauthenticated, "etcdserver: invalid auth token");
    let ann = root.as_user("ann", "a").await;
    root.add_role("unrelated").await.expect("added");
    ann.put("b", 0).await.expect("a change of something else does not matter");
    let name = "ann".to_owned();
    let password = "new".to_owned();
    let change = AuthUserChangePasswordRequest { name, password, ..Default::default() };
    root.auth().user_change_password(by(&root.token, change)).await.expect("changed");
    ended(ann.put("b", 0).await);
    let ann = root.as_user("ann", "new").await;
    ann.put("b", 0).await.expect("she has a new token");
    clock.advance(Duration::from_secs(24 * 3_600));
    ended(ann.put("b", 0).await);
    let ann = root.as_user("ann", "new").await;
    let root = root.as_user("root", "r").await;
    let delete = by(&root.token, AuthUserDeleteRequest { name: "ann".to_owned() });
    root.auth().user_delete(delete).await.expect("deleted");
    ended(ann.put("b", 0).await);
    root.auth().auth_disable(by(&root.token, AuthDisableRequest {})).await.expect("disabled");
    ann.put("anything", 0).await.expect("nobody is asked who it is");
    root.enable().await.expect("enabled again");
    ended(root.put("b", 0).await);
}

#[tokio::test]
async fn what_etcds_command_line_does_not_ask_for_is_refused_in_etcds_words_too() {
    let (trio, _) = trio().await;
    let hands = Hands { channel: trio.channel(2).await, token: String::new() };
    let text = "etcdserver: authentication is not enabled";
    refused(hands.log_in("root", "r").await, Code::FailedPrecondition, text);
    hands.add_user("ann", "a").await.expect("added");
    hands.add_role("some").await.expect("added");
    hands.grant("ann", "some").await.expect("granted");
    hands.grant("ann", "some").await.expect("granted already");
    let nothing = AuthRoleGrantPermissionRequest { name: "some".to_owned(), perm: None };
    let invalid = "etcdserver: invalid auth management";
    for (refusal, text) in [
        (hands.add_user("", "x").await, "etcdserver: user name is empty"),
        (hands.add_role("").await, "etcdserver: role name is empty"),
        (hands.permit("some", 2, "", "").await, invalid),
        (hands.permit("some", 2, "b", "a").await, invalid),
        (hands.auth().role_grant_permission(nothing).await.map(drop), "etcdserver: permission not given"),
    ] {
        refused(refusal, Code::InvalidArgument, text);
    }
    hands.auth().role_delete(AuthRoleDeleteRequest { role: "some".to_owned() }).await.expect("deleted");
    let ann = hands.auth().user_get(AuthUserGetRequest { name: "ann".to_owned() }).await.expect("told");
    assert!(ann.into_inner().roles.is_empty(), "a deleted role is held by nobody");
    let options = Some(UserAddOptions { no_password: true });
    let added = AuthUserAddRequest { name: "cert".to_owned(), options, ..AuthUserAddRequest::default() };
    hands.auth().user_add(added).await.expect("added");
    let status = hands.auth().auth_status(AuthStatusRequest {}).await.expect("told").into_inner();
    assert_eq!((status.enabled, status.auth_revision), (false, 6));
}

#[tokio::test]
async fn passwords_are_as_long_as_at_etcd() {
    let (trio, _) = trio().await;
    let root = guarded(trio.channel(0).await).await;
    for length in [71, 72, 73, 100] {
        let name = format!("u{length}");
        let password = "x".repeat(length);
        root.add_user(&name, &password).await.expect("etcd takes it");
        root.log_in(&name, &password).await.expect("the password is right");
        let text = "etcdserver: authentication failed, invalid user ID or password";
        refused(root.log_in(&name, &password[..70]).await, Code::InvalidArgument, text);
    }
}
