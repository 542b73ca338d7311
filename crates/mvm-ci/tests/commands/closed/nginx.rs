//! The manual's configurations behind a real nginx, which has the manual's configuration too.

use std::{net::TcpStream, path::Path};

use super::*;
use crate::programs::find;

const OPEN: [&str; 3] = ["/api/v1/webhooks", "/health", "/ready"];
const PAGES: [(&str, &str); 11] = [
    ("GET", "/targets"),
    ("POST", "/jobs/{id}/release"),
    ("GET", "/pushes"),
    ("GET", "/jobs"),
    ("GET", "/jobs/{id}/log"),
    ("GET", "/jobs/{id}/report"),
    ("POST", "/jobs/{id}/rerun"),
    ("GET", "/nodes"),
    ("GET", "/jobs/{id}"),
    ("POST", "/jobs/{id}/cancel"),
    ("POST", "/jobs/{id}/retry"),
];

/// The blocks of all pages in this language.
fn examples(language: &str) -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let docs = ["docs/", "docs/guides"].map(|name| fs::read_dir(root.join(name)).unwrap());
    let docs = docs.into_iter().flatten();
    let pages = docs.filter_map(|entry| fs::read_to_string(entry.unwrap().path()).ok());
    let of_page = |page: String| {
        let blocks = page.split("```").skip(1).step_by(2);
        Vec::from_iter(blocks.filter_map(|block| Some(block.strip_prefix(language)?.to_owned())))
    };
    pages.flat_map(of_page).collect()
}

/// Starts nginx on loopback, without TLS and without the lines that have `omitted`.
fn proxy(nginx: &Path, upstream: u16, omitted: &str) -> Served {
    let (folder, port) = (tempfile::tempdir().unwrap(), free_ports(1)[0]);
    let server = examples("nginx")[0]
        .replace("443 ssl", &format!("127.0.0.1:{port}"))
        .replace(":3020", &format!(":{upstream}"));
    let lines = server.split_inclusive('\n');
    let server: String = lines
        .filter(|line| !line.contains("ssl_") && !line.contains(omitted))
        .collect();
    let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let folders = folders
        .map(|name| format!("{name}_temp_path {name};"))
        .concat();
    let whole = format!(
        "daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {folders} {server} }}"
    );
    fs::write(folder.path().join("nginx.conf"), whole).unwrap();
    let process = Command::new(nginx)
        .args(["-e", "log", "-c", "nginx.conf", "-p"])
        .arg(folder.path())
        .spawn()
        .unwrap();
    let folder = Some(folder);
    let proxy = Served {
        process,
        port,
        folder,
    };
    proxy.wait("nginx listens", || {
        TcpStream::connect(("127.0.0.1", port)).map_err(|error| error.to_string())
    });
    proxy
}

fn check_routes(port: u16) {
    let routes = mvm_node_core::http::routes()
        .iter()
        .map(|route| (route.method, route.path));
    for (method, path) in routes.chain(PAGES) {
        let answer = ask(port, method, &path.replace(['{', '}', '*'], ""), &[], "");
        let is_refused = answer.status == 401 && answer.text().contains("local.token");
        assert_eq!(
            is_refused,
            !OPEN.contains(&path),
            "{method} {path}: {}",
            answer.text()
        );
        assert!(answer.header("x-mvm-node").is_some(), "{answer:?}");
    }
    assert_eq!(ask(port, "GET", "/ready", &[], "").status, 200);
}

/// Logs in with the headers that a browser sends over HTTPS.
fn check_login(port: u16, token: &str) {
    let form = ask(port, "GET", "/nodes", &[("accept", "text/html")], "").text();
    assert!(
        form.contains("<form") && form.contains("local.token"),
        "{form}"
    );
    let headers = [
        ("origin", "https://ci.example.org"),
        ("sec-fetch-site", "same-origin"),
    ];
    let login = ask(
        port,
        "POST",
        "/login",
        &headers,
        &format!("token={token}&next=/nodes"),
    );
    let cookie = login
        .header("set-cookie")
        .unwrap()
        .split(';')
        .next()
        .unwrap();
    assert_eq!(
        ask(port, "GET", "/nodes", &[("cookie", cookie)], "").status,
        200
    );
}

#[test]
fn the_examples_refuse_anonymous_requests_behind_nginx() {
    let Some(nginx) = find("nginx") else { return };
    let mut examples = examples("toml");
    examples.retain(|example| example.contains("public_url") || example.contains("allowed_hosts"));
    assert!(examples.len() >= 2, "{examples:?}");
    examples.push("allowed_hosts = ['ci.example.org']".into());
    for example in examples {
        let folder = tempfile::tempdir().unwrap();
        for name in ["app.secret", "app.token", "docs.key"] {
            fs::write(folder.path().join(name), "0123456789abcdef").unwrap();
        }
        // A node with slots and `[machines]` would boot a machine.
        let example = example.replace("/etc/mvm-ci/", "").replace("slots = 2", "");
        let node = Node::spawn(folder, free_ports(1)[0], &example);
        node.wait_until_ready();
        for omitted in ["no line", "proxy_set_header"] {
            let proxy = proxy(&nginx, node.served.port, omitted);
            check_routes(proxy.port);
            check_login(proxy.port, &node.read("data/local.token"));
        }
        let workflows = proxy(&nginx, node.flow_port, "proxy_set_header");
        assert_eq!(
            ask(workflows.port, "POST", "/api/v1/modules", &[], "").status,
            401
        );
        assert_eq!(ask(workflows.port, "GET", "/health", &[], "").status, 200);
        node.succeed(&["job", "list"]);
    }
}
