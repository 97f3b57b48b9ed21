//! The public description of the event, its pictures, and the preview of its page.

use access_client::Client;
use access_client::wire::PublicState;
use ticket::campaign::{Campaign, Game, Phrase, Picture, Prize};
use ticket::control::{EVENT_KEY, EventState};
use ticket::manifest::MANIFEST_FORMAT_EXTENDED_BRAND;
use ticket::money::Fen;

use super::client::Direct;
use super::*;

const LOGO: &[u8] = b"<svg/>";
const TITLE: &str = "灯会 </script><!--";

/// Returns a scene whose node has loaded a plan with a brand and terms.
pub(super) async fn branded() -> Scene {
    branded_with(|_| {}).await
}

async fn branded_with(change: impl FnOnce(&mut Campaign)) -> Scene {
    let mut campaign = Campaign { name: "Lantern Night".to_owned(), ..Campaign::default() };
    campaign.brand.title = TITLE.to_owned();
    campaign.brand.logo = Picture::new(LOGO.to_vec());
    campaign.brand.colours.packet = Some("#aa0000".to_owned());
    campaign.brand.links.insert(1, "https://acme.example/".to_owned());
    campaign.terms.organiser = "Lantern Mart".to_owned();
    change(&mut campaign);
    let mut scene = Scene::new(|_| {}).await;
    remove_event(&scene).await;
    let roster = &mut scene.deployment.roster;
    roster.format = MANIFEST_FORMAT_EXTENDED_BRAND;
    roster.claims_per_user_max = 3;
    roster.campaign = Some(campaign);
    scene.deployment.publish();
    steer(&scene, |event| event.timezone = "Asia/Shanghai".to_owned()).await;
    scene
}

fn digest(scene: &Scene) -> Option<Digest> {
    Some(scene.edge.node.status.load().announcement.as_ref()?.description.digest)
}

async fn described(scene: &Scene) -> Value {
    let (status, event) = scene.send("GET", "/v1/event", None, b"").await;
    assert_eq!(status, StatusCode::OK, "{event}");
    event
}

/// Changes the event's record, and waits until the description has changed.
async fn steer(scene: &Scene, change: impl FnOnce(&mut EventRecord)) {
    let before = digest(scene);
    scene.deployment.activate(change).await;
    eventually("the description changes", || digest(scene) != before).await;
}

async fn remove_event(scene: &Scene) {
    let delete = kvsvr::api::ControlOp::Delete(EVENT_KEY.into());
    scene.deployment.kv.txn(Vec::new(), vec![delete]).await.expect("deleted");
    eventually("no event is active", || scene.edge.node.event().is_none()).await;
}

#[tokio::test]
async fn anybody_reads_brand_timetable_limits_and_terms() {
    let event = described(&branded().await).await;
    let brand = json!({
        "title": TITLE,
        "logo_url": format!("/v1/event/logo?v={}", Digest::of(LOGO)),
        "colours": { "packet": "#aa0000" },
        "links": [{ "sponsor": "Acme", "pages": [], "url": "https://acme.example/" }],
    });
    assert_eq!(event["brand"], brand);
    let first = json!({ "id": "s0", "start_at": "2026-02-16T12:00:00Z", "end_at": "2026-02-16T12:01:00Z" });
    assert_eq!(event["slots"][0], first);
    assert_eq!(event["limits"], json!({ "event": 3 }));
    assert_eq!(event["terms"]["zh"][0], json!({ "heading": "主办方", "lines": ["Lantern Mart"] }));
    assert!(event["terms"]["en"].to_string().contains("16 Feb 2026, 20:00"), "{event}");
}

const SHARE_PICTURE: &[u8] = b"\x89PNG";

fn extend(campaign: &mut Campaign) {
    campaign.brand.game = Game::Rain;
    campaign.brand.description = "\"><b>Tonight".to_owned();
    campaign.brand.words.insert(Phrase::Win, "Yours!".to_owned());
    campaign.brand.share_picture = Picture::new(SHARE_PICTURE.to_vec());
    let prize = |max, count, amount| Prize {
        min_fen: Fen::new(1),
        max_fen: Fen::new(max),
        count,
        amount_fen: Fen::new(amount),
    };
    campaign.prizes = vec![prize(888, 2, 1_000), prize(50, 10, 300)];
}

#[tokio::test]
async fn the_description_tells_the_game_the_words_and_the_prizes() {
    let event = described(&branded_with(extend).await).await;
    assert_eq!(event["brand"]["game"], "rain");
    assert_eq!(event["brand"]["words"], json!({ "win": "Yours!" }));
    assert_eq!(event["prizes"], json!({ "count": 12, "total_fen": 1_300, "top_fen": 888 }));
    assert!(event["terms"]["zh"].to_string().contains("点击落下的红包"), "{event}");
}

#[tokio::test]
async fn a_link_has_a_preview_without_any_script() {
    let scene = branded_with(extend).await;
    let (_, _, page) = ask(&scene.router, ("GET", "/?channel=a"), &[("host", "packets.example")], b"").await;
    let page = String::from_utf8(page).expect("text");
    let picture = format!("/v1/event/share?v={}", Digest::of(SHARE_PICTURE));
    for tag in [
        "<title>灯会 &#60;/script&#62;&#60;!--</title>",
        r#"<meta property="og:description" content="&#34;&#62;&#60;b&#62;Tonight">"#,
        &format!(r#"<meta property="og:image" content="https://packets.example{picture}">"#),
    ] {
        assert!(page.contains(tag), "{tag} is not in {page}");
    }
    assert_eq!(ask(&scene.router, ("GET", picture.as_str()), &[], b"").await.2, SHARE_PICTURE);
}

#[tokio::test]
async fn the_description_follows_what_operators_change() {
    let scene = branded().await;
    let change = |event: &mut EventRecord| {
        event.state = EventState::Paused;
        event.slots[0].end_ms = event.slots[0].start_ms;
        event.steering.rules.first.set("claims_per_user_max", "2").expect("a rule");
        event.steering.rules.first.set("sponsor.1", "stopped").expect("a rule");
    };
    steer(&scene, change).await;
    let event = described(&scene).await;
    assert_eq!(event["state"], "paused");
    assert_eq!(event["slots"][0]["id"], "s1");
    assert_eq!(event["limits"]["event"], 2);
    assert_eq!(event["brand"]["links"], json!([]));
    assert!(event["terms"]["en"].to_string().contains("at most 2."), "{event}");

    steer(&scene, |event| event.state = EventState::Closed).await;
    assert_eq!(described(&scene).await["state"], "over");
}

#[tokio::test]
async fn a_cached_description_stays_valid_while_packets_are_won() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let (_, headers, _) = ask(&scene.router, ("GET", "/v1/event"), &[], b"").await;
    assert_eq!(headers[header::CACHE_CONTROL], "public, max-age=5");
    scene.open(USER, &scene.ticket().await).await;
    let known = [("if-none-match", headers[header::ETAG].to_str().expect("text"))];
    let (status, ..) = ask(&scene.router, ("GET", "/v1/event"), &known, b"").await;
    assert_eq!(status, StatusCode::NOT_MODIFIED);
}

#[tokio::test]
async fn a_degraded_node_describes_the_event_and_sheds_its_pictures() {
    let scene = branded().await;
    scene.deployment.activate(|event| event.steering.rules.first.set("degrade", "L3").expect("a rule")).await;
    eventually("it is degraded", || scene.edge.level() > 0).await;
    assert_eq!(described(&scene).await["state"], "open");
    check_refused(scene.send("GET", "/v1/event/logo", None, b"").await, 503, "overloaded");
}

#[tokio::test]
async fn a_node_without_the_plan_in_force_sends_callers_elsewhere() {
    let scene = branded().await;
    steer(&scene, |event| event.build.0[0] += 1).await;
    check_refused(scene.send("GET", "/v1/event", None, b"").await, 503, "unavailable");
}

#[tokio::test]
async fn a_picture_runs_no_script_and_is_kept_only_under_its_own_address() {
    let scene = branded().await;
    for (version, is_kept) in [(Digest::of(LOGO), true), (Digest::of(b"an earlier logo"), false)] {
        let path = format!("/v1/event/logo?v={version}");
        let (_, headers, body) = ask(&scene.router, ("GET", path.as_str()), &[], b"").await;
        assert_eq!(body, LOGO);
        assert_eq!(headers[header::CONTENT_TYPE], "image/svg+xml");
        assert!(headers[header::CONTENT_SECURITY_POLICY].as_bytes().starts_with(b"sandbox;"));
        assert_eq!(headers[header::CACHE_CONTROL].as_bytes().ends_with(b"immutable"), is_kept);
    }
    check_refused(scene.send("GET", "/v1/event/banner", None, b"").await, 404, "not_found");
}

#[tokio::test]
async fn a_client_learns_the_login_address_also_without_an_event() {
    let scene = Scene::new(|_| {}).await;
    let mut sessions = SessionRecord::new("own", scene.session.verifying_key());
    sessions.login_url = Some("https://login.example/".to_owned());
    scene.deployment.kv.put(SESSIONS_KEY.as_bytes(), &encode(&sessions)).await.expect("put");
    remove_event(&scene).await;
    let clock = Arc::clone(&scene.deployment.clock);
    let mut client = Client::over(Direct(scene.router.clone(), Vec::new()), 1, clock);
    let event = client.event().await.expect("a description");
    assert_eq!(event.state, PublicState::NotAnnounced);
    assert_eq!(event.login_url, sessions.login_url);
    assert_eq!(event.name, None);
}

#[tokio::test]
async fn the_preview_loads_no_file_and_keeps_the_organisers_text_as_text() {
    let page = preview(&branded().await.deployment.roster, "Lantern Night", "Asia/Shanghai");
    assert!(page.contains(r"灯会 \u003c/script>\u003c!--"));
    assert!(page.contains("data:image/svg+xml;base64,"));
    for reference in [" src=", "\"stylesheet\"", "\nimport "] {
        assert!(!page.contains(reference), "{reference}");
    }
}
