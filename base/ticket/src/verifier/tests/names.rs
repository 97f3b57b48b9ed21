//! Users whose ids are not numbers.

use super::*;
use crate::user::User;

pub(super) const NAME_KEY: NameKey = NameKey([9; 32]);

fn owner(node: &Node, sub: &str) -> Result<User, &'static str> {
    node.session(&token(&json!({ "sub": sub }))).map(|session| session.owner())
}

fn with_prefix(prefix: &str) -> IssuerSettings {
    IssuerSettings { user_prefix: prefix.to_owned(), ..settings(vec![login_key()]) }
}

#[test]
fn any_text_of_up_to_128_bytes_is_a_user() {
    let node = Node::with_single_key();
    let longest = "x".repeat(128);
    for sub in ["oQx7k5Tn2LmA9-vB_c3dE4fG5hIj", "auth0|5f7c", "张 三", "042", &longest] {
        let user = owner(&node, sub).unwrap();
        assert_eq!(user.login().to_string(), sub);
        assert!(user.is_genuine(Some(&NAME_KEY)), "{sub}");
    }
    assert_eq!(owner(&node, &format!("{longest}x")), Err("bad_user"));
}

#[test]
fn without_a_name_key_only_numbers_log_in() {
    let node = Node::with_single_key();
    let verifier = Verifier { name_key: None, ..node.verifier() };
    assert_eq!(verifier.read(&token(&json!({ "sub": "ada" }))), Err(Rejection::NamesPending));
    assert!(verifier.read(&token(&json!({ "sub": "42" }))).is_ok());
}

#[test]
fn behind_a_prefix_a_user_cannot_choose_the_number_of_another() {
    let node = Node::trusting(&with_prefix("shop:"));
    let victim = owner(&node, "ada").unwrap();
    let thief = owner(&node, &victim.id.to_string()).unwrap();
    assert_eq!(victim.login().to_string(), "shop:ada");
    assert_ne!(thief.id, victim.id);
    assert_eq!(owner(&node, ""), Err("bad_user"));
}

#[test]
fn an_issuer_has_one_prefix() {
    let mut node = Node::trusting(&with_prefix("shop:"));
    for other in ["", "wx:"] {
        node.record.add_issuer("again", &with_prefix(other)).expect_err("one person would be two users");
    }
}

#[test]
fn a_prefix_is_a_word_and_a_colon() {
    assert!(with_prefix("wx:").validate().is_ok());
    for prefix in ["wx", "1", ":", "a:b:", "sixteenlettersxx:"] {
        assert!(with_prefix(prefix).validate().is_err(), "{prefix}");
    }
}

#[test]
fn our_own_token_cannot_give_a_name_the_number_of_another() {
    let node = Node::with_single_key();
    let ada = owner(&node, "ada").unwrap();
    let issue = |user: User| {
        token::issue(&SigningKey::from_bytes(OWN), "gala", user, NOW..NOW.plus(Duration::from_secs(60)))
    };
    assert!(node.session(&issue(ada)).is_ok());
    assert_eq!(node.user(&issue(User { id: UserId(42), ..ada })), Err("malformed"));
}
