//! The optional parts of the protocol, with new clients and old ones. No client connects anywhere.

use mvm_check_core::operations::Kind;
use mvm_lab_core::machine::PortState;
use tempfile::TempDir;

use super::*;

/// Two machines with a client each. `code` may change the `answer` of [`REGISTER`], or with
/// `fail(error)` replace the operation.
fn two_machines(code: &str, keys: &str) -> (TempDir, ClientSpec) {
    two_machines_of("register", code, keys)
}

fn two_machines_of(kind: &str, code: &str, keys: &str) -> (TempDir, ClientSpec) {
    let folder = tempfile::tempdir().unwrap();
    let hook = format!(
        "
    f = call['f']
    if f == 'open': config = value
    def fail(error): answer.update(type='fail', error=error); call['f'] = None
    {}
    if call[\"f\"] == \"leader\":",
        code.replace('\n', "\n    ")
    );
    let client = REGISTER.replace("\n    if call[\"f\"] == \"leader\":", &hook);
    std::fs::write(folder.path().join("client.py"), client).unwrap();
    let text = format!(
        "[machines.n1]\n[machines.n2]\n[workload]\nkind = '{kind}'\nport = 1\nclients = 2\nprogram = ['python3', 'client.py']\n{keys}"
    );
    let spec = spec_in(folder.path(), &text, Request::default()).unwrap();
    (folder, spec)
}

/// Runs `test` while the clients work, with the port of n2 in a state.
async fn with_pool(code: &str, n2: PortState, test: impl AsyncFnOnce(&ClientPool<'_>)) {
    with_pool_of("register", code, n2, test).await;
}

async fn with_pool_of(
    kind: &str,
    code: &str,
    n2: PortState,
    test: impl AsyncFnOnce(&ClientPool<'_>),
) {
    let (folder, spec) = two_machines_of(kind, code, "");
    let launcher = launcher(&spec, folder.path());
    launcher.addresses.servers[1].state.set(n2);
    let observer = launcher.set_up(TIMEOUT).await.unwrap();
    let pool = ClientPool::new(launcher, 1, Instant::now()).unwrap();
    pool.begin();
    tokio::select! {
        biased;
        ended = timeout(TIMEOUT, test(&pool)) => ended.unwrap(),
        never = pool.run(observer) => match never {},
    }
}

#[tokio::test]
async fn a_fault_waits_for_a_holder() {
    let code = "if f == 'acquire': count += 1\nif f == 'acquire' and count < 3: fail('busy')";
    with_pool_of("mutex", code, PortState::Open, async |pool| {
        pool.until(|state| state.checker.count() > 0).await;
        pool.await_holder().await;
        let (_guard, since) = (pool.state().hold_mutexes(), Instant::now());
        assert_eq!(pool.state().holders.len(), 1);
        pool.until(|state| state.serves_all_but_holders(since, &[]))
            .await;
        assert!(!pool.state().serves_all(since, &[]));
    })
    .await;
}

#[tokio::test]
async fn ready_is_repeated_until_each_server_is() {
    let code = "if f == 'ready':
    with open(config['node'], 'a') as file:
        if file.tell() < 2: fail('it lags')
        file.write('.')";
    let (folder, spec) = two_machines(code, "");
    launcher(&spec, folder.path())
        .until_formed(TIMEOUT)
        .await
        .unwrap();
    for machine in ["n1", "n2"] {
        assert_eq!(std::fs::read(folder.path().join(machine)).unwrap(), b"...");
    }
    let (folder, spec) = two_machines(
        "if (f, config['node']) == ('ready', 'n2'): fail('it lags')",
        "",
    );
    let launcher = launcher(&spec, folder.path());
    // On a busy host, a short wait may end before the first response.
    let mut allowed = PACE;
    let never = loop {
        let never = launcher.until_ready(allowed).await;
        if launcher.with_errors("x") != "x" || allowed > TIMEOUT {
            break never;
        }
        allowed *= 2;
    };
    assert_eq!(launcher.with_errors("x"), "x; on n2, ready failed: it lags");
    assert_eq!(
        never.unwrap_err().into_message(),
        "on n2, ready failed: it lags"
    );
}

#[tokio::test]
async fn a_server_at_which_no_client_opens_is_not_ready() {
    let (folder, spec) = two_machines("if config['node'] == 'n2': fail('it starts')", "");
    let never = launcher(&spec, folder.path()).until_ready(PACE).await;
    let message = never.unwrap_err().into_message();
    assert!(
        message.starts_with("on n2, ") && message.contains("it starts"),
        "{message}"
    );
}

#[tokio::test]
async fn a_client_need_not_know_ready() {
    for reaction in [
        "pass",
        "fail('unsupported')",
        "fail('no ' + f)",
        "fail('no key' if 'read' in f else 'unsupported')",
        "sys.exit(1)",
        "print('what?')",
        "answer['value'] = False",
    ] {
        let (folder, spec) = two_machines(&format!("if f != 'open': {reaction}"), "");
        let ready = launcher(&spec, folder.path()).until_ready(TIMEOUT).await;
        assert_eq!(
            ready.expect(reaction).is_empty(),
            reaction != "pass",
            "{reaction}"
        );
    }
}

#[tokio::test]
async fn servers_that_are_no_longer_ready_are_named() {
    let check = async |reaction: &str, why: &str| {
        let code = format!("if (f, config['node']) == ('ready', 'n2'): {reaction}");
        let (folder, spec) = two_machines(&code, "");
        let launcher = launcher(&spec, folder.path());
        let (n1, n2) = spec.machines.split_at(1);
        assert!(launcher.unready(n1, TIMEOUT).await.is_empty());
        let unready = launcher.unready(n2, Duration::ZERO).await;
        assert!(unready["n2"].starts_with(why), "{unready:?}");
    };
    futures_util::future::join3(
        check("fail('it lags')", "ready failed: it lags"),
        check("sys.exit(1)", "ready failed: "),
        check("continue", "ready failed: "),
    )
    .await;
}

#[tokio::test]
async fn refused_credentials_stop_the_setup() {
    for operation in ["open", "setup"] {
        let code = format!(
            "if f == '{operation}': fail('unauthorized: %(user)s %(password)s %(database)s' % config)"
        );
        let (folder, spec) = two_machines(&code, "user = 'u'\npassword = 'p'\ndatabase = 'd'");
        let failure = launcher(&spec, folder.path()).set_up(TIMEOUT).await.err();
        let message = failure.unwrap().into_message();
        assert!(
            message.contains("credentials: unauthorized: u p d;"),
            "{message}"
        );
    }
}

#[tokio::test]
async fn a_completion_names_only_a_known_server() {
    let code = "answer['node'] = {'write': config['nodes']['n2'], 'cas': 'n2', 'read': 7}.get(f)";
    let began = Instant::now();
    with_pool(code, PortState::Open, async |pool| {
        pool.until(has_worked).await;
        let state = pool.state();
        for event in state.checker.events() {
            let expected = match event.kind {
                Kind::Invoke => Some(["n1", "n2"][usize::from(event.process % 2 == 1)]),
                _ => (event.function != Function::Read).then_some("n2"),
            };
            assert_eq!(event.node.as_deref(), expected);
        }
        assert_eq!(Vec::from_iter(state.changed_at(began)), ["n2"]);
    })
    .await;
}

#[tokio::test]
async fn a_result_under_another_key_is_no_violation() {
    let client = REGISTER.replace(r#"answer["value"]"#, r#"answer["result"]"#);
    let (state, _) = work("register", &client, |state| state.checker.has_violation()).await;
    let broken = state.broken.unwrap().message;
    assert!(
        broken.contains(r#""result", and without "value""#),
        "{broken}"
    );
}

#[tokio::test]
async fn an_operation_is_unsupported_only_for_the_client_that_says_so() {
    let code = "if (f, config['node']) in (('write', 'n2'), ('read', 'n1')): fail('unsupported')";
    with_pool(code, PortState::Open, async |pool| {
        let refusals = |state: &PoolState| {
            state
                .checker
                .events()
                .filter(|event| event.error.is_some())
                .count()
        };
        pool.until(|state| refusals(state) == 2).await;
        let since = Instant::now();
        // Only a write can change a new key.
        pool.seal();
        pool.until(|state| state.changed_at(since).next().is_some())
            .await;
        assert!(pool.read_all(since, TIMEOUT).await);
        let state = pool.state();
        assert!(state.can_read() && state.finals_done > 0 && refusals(&state) == 2);
    })
    .await;
    with_pool(
        "if f == 'write': fail('unsupported')",
        PortState::Open,
        async |pool| {
            pool.until(has_worked).await;
            let why = pool.state().missing_traffic().unwrap();
            assert!(why.ends_with("does not support write"), "{why}");
        },
    )
    .await;
}

#[tokio::test]
async fn a_client_may_exit_while_its_port_refuses() {
    let (code, began) = ("if config['node'] == 'n2': sys.exit(1)", Instant::now());
    with_pool(code, PortState::Refusing, async |pool| {
        pool.until(|state| state.unserved(began, &[])["n2"].contains("refused"))
            .await;
        assert_eq!(pool.state().died, None);
        pool.launcher.addresses.servers[1]
            .state
            .set(PortState::Reopened(Instant::now()));
        pool.until(|state| state.died.is_some()).await;
    })
    .await;
}

#[tokio::test]
async fn a_client_waits_for_its_port_unless_it_uses_others() {
    with_pool("", PortState::Refusing, async |pool| {
        let is_free = |client| {
            futures_util::FutureExt::now_or_never(any_open(pool.usable_servers(client))).is_some()
        };
        assert!(is_free(0) && !is_free(1));
        // It succeeds without its own server.
        pool.until(|state| state.slots[1].uses_others).await;
        assert!(is_free(1));
        pool.launcher.addresses.servers[0]
            .state
            .set(PortState::Refusing);
        assert!(!is_free(0) && !is_free(1));
    })
    .await;
}

#[tokio::test]
async fn setup_can_run_again() {
    let code = "if (f, config['node']) == ('setup', 'n2'): fail('unsupported')";
    with_pool(code, PortState::Open, async |pool| {
        assert!(pool.set_up_again("n1", TIMEOUT).await);
        assert!(!pool.set_up_again("n2", TIMEOUT).await);
    })
    .await;
}
