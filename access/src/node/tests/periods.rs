//! Shakes hold packets back that a limit for the slot or the day would refuse.

use ticket::user_limits::{LimitKind, PeriodLimits, ReachedLimit};
use world::Clock;

use super::*;

const USER: UserId = UserId(7_000_000);

/// Starts an event of three slots, two on the first day. Users have these limits.
async fn start(slot: Option<u32>, day: Option<u32>) -> (Deployment, [Arc<AccessNode>; 2]) {
    let files = [0, 1, 2].map(|slot| [(slot, &["a1"][..], 400), (slot, &["b1"][..], 400)]);
    let mut scene = Deployment::new(files.as_flattened(), MOMENT_MS);
    let days = if day.is_some() { vec![0, 0, 1] } else { Vec::new() };
    scene.roster.period_limits = PeriodLimits { claims_per_slot_max: slot, claims_per_day_max: day, days };
    scene.roster.format = ticket::manifest::format_for(&scene.roster.period_limits);
    scene.publish();
    scene.activate(|_| {}).await;
    let nodes = ["a1", "b1"].map(|name| scene.start(name));
    (scene, nodes)
}

/// Shakes as the user until the node has a record. Returns the history that came with the packet; `None` if the record was
/// held back, and another user won it.
async fn win(at: &AccessNode, history: Option<&str>) -> Option<String> {
    static OTHERS: AtomicU64 = AtomicU64::new(0);
    let mut won = None;
    eventually("somebody wins", || {
        if let Shaken::Packet(packet) = at.shake(USER, history) {
            won = Some(packet.history);
            return true;
        }
        let other = UserId(OTHERS.fetch_add(1, Ordering::Relaxed));
        matches!(at.shake(other, None), Shaken::Packet(_))
    })
    .await;
    won
}

fn next_slot(scene: &Deployment) {
    scene.clock.advance(Duration::from_millis(SLOT_MS));
}

#[tokio::test]
async fn a_user_who_is_at_the_limit_of_a_slot_wins_at_no_node_until_the_next_slot() {
    let (scene, [a1, b1]) = start(Some(1), None).await;
    let history = win(&a1, None).await.expect("the first packet");
    assert_eq!(win(&a1, Some(&history)).await, None);
    assert_eq!(win(&b1, Some(&history)).await, None);
    next_slot(&scene);
    assert!(win(&b1, Some(&history)).await.is_some());
}

#[tokio::test]
async fn a_user_who_is_at_the_limit_of_a_day_wins_again_the_next_day() {
    let (scene, [a1, b1]) = start(None, Some(1)).await;
    let history = win(&a1, None).await.expect("the first packet");
    next_slot(&scene);
    assert_eq!(win(&b1, Some(&history)).await, None);
    next_slot(&scene);
    assert!(win(&b1, Some(&history)).await.is_some());
}

#[tokio::test]
async fn a_refused_open_tells_the_node_of_the_limit_for_that_slot_only() {
    let (scene, [a1, _]) = start(Some(1), None).await;
    eventually("the node issues", || a1.issuer.snapshot().is_some()).await;
    let reached = ReachedLimit { kind: LimitKind::Slot, packets: 1, slot: SlotNo(0) };
    a1.issuer.note_limit(USER, reached, scene.clock.now());
    assert_eq!(win(&a1, None).await, None);
    next_slot(&scene);
    a1.issuer.note_limit(USER, reached, scene.clock.now());
    assert!(win(&a1, None).await.is_some());
}
