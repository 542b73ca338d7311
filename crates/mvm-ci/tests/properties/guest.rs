//! A service with the Rust SDK. `guest.py` is the same with the Python SDK.

use std::{
    env,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
};

use antithesis_sdk::prelude::*;
use serde_json::json;

/// A request names the property to violate, and the response is a random number.
#[test]
fn serve() {
    if env::var_os("MVM_TEST_GUEST").is_none() {
        return;
    }
    antithesis_init();
    assert_reachable!("reachable");
    assert_sometimes!(true, "sometimes");
    assert_sometimes!(false, "missed: sometimes false");
    for connection in TcpListener::bind("0.0.0.0:80").unwrap().incoming() {
        let (mut connection, mut line) = (connection.unwrap(), String::new());
        // The lab connects without a request, to see whether the port is open.
        if !matches!(BufReader::new(&connection).read_line(&mut line), Ok(1..)) {
            continue;
        }
        check(line.trim());
        writeln!(connection, "random {}", random::get_random()).unwrap();
    }
}

fn check(request: &str) {
    let details = json!({ "request": request });
    assert_always!(request != "always", "always", &details);
    assert_always_or_unreachable!(request != "optional", "optional", &details);
    if request == "unreachable" {
        assert_unreachable!("unreachable", &details);
    }
    if request == "never sent" {
        assert_always!(true, "missed: always");
        assert_always_or_unreachable!(true, "missed: optional");
        assert_sometimes!(true, "missed: sometimes");
        assert_reachable!("missed: reachable");
    }
}
