//! Which holds the store logs.

use kvsvr::api::Kv;
use payment::payout::carried::{self, Carried};
use payment::payout::id::PurseId;
use payment::payout::log::{PayoutLog, Reach, Reviews};
use payment::payout::purse::hold::{Hold, Review};
use ticket::control::{EVENT_KEY, encode};
use world::UnixMs;

use super::{BUILD, Site, open_event};
use crate::backup::controls::{self, LEVEL_KEY, Look};

#[tokio::test]
async fn a_carried_hold_is_logged_only_once_every_treasury_can_read_it() {
    let (site, store) = Site::new().await;
    let kv = &*site.kv;
    let user = "bot".parse().expect("a login");
    let review = Review::Held(Hold { reason: "bot".to_owned(), at_ms: UnixMs(5) });
    kv.put(EVENT_KEY.as_bytes(), &encode(&open_event())).await.expect("written");
    kv.overwrite(PurseId::of(BUILD, &user).hold_key(), review.encode());
    carried::write(kv, &[Carried { user, build: BUILD, review: review.clone() }]).await.expect("written");

    let log = PayoutLog::of(store.records(BUILD));
    for (level, expected) in
        [(4, vec![]), (5, vec![Reviews { review, users: vec![user], reach: Reach::Onward }])]
    {
        let stored = format!(r#"{{"format":1,"level":{level}}}"#);
        kv.put(LEVEL_KEY.as_bytes(), stored.as_bytes()).await.expect("written");
        controls::keep(&store, kv, Look::WithHolds).await.expect("logged");
        assert_eq!(log.swept().expect("listed").count(), 1, "the event's own hold");
        assert_eq!(log.reviews().expect("listed").collect::<Result<Vec<_>, _>>(), Ok(expected));
    }
}
