//! The libraries' results.

use crate::host::Session;

#[test]
fn libraries_return_the_results_of_redis() {
    Session::new().expect(include_str!("libraries.lua"), "+OK");
}

#[test]
fn patterns_match_as_in_luas_own_library() {
    let original = mlua::Lua::new();
    let mut session = Session::new();

    for seed in 1..=20 {
        let script = format!("local seed = {seed} {}", include_str!("patterns.lua"));
        let expected: String = original.load(&script).eval().unwrap();
        let reply = session.run(&script).unwrap();

        assert_eq!(
            reply.lines().count(),
            expected.lines().count(),
            "seed {seed}: {reply}"
        );
        for (found, expected) in reply.lines().zip(expected.lines()).skip(1) {
            assert_eq!(found, expected, "seed {seed}");
        }
    }
}
