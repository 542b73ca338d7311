//! Jobs with services.

use std::fs;

use serde_json::{Value, json};

use super::{Ci, assert_has};
use crate::{gitea::Gitea, ports::free_ports};

/// Runs a script as the service `web`, which is healthy once it has written `/tmp/ready`.
fn with_service(ci: &Ci, script: &str) -> Value {
    json!({
        "secret_environment": { "OWN": "of-the-job", "web/KEY": "of-the-service" },
        "services": { "web": {
            "image": ci.path("image.tar"), "command": ["sh", "-ec", script],
            "health": ["test", "-e", "/tmp/ready"], "memory_mib": 128, "disk_mib": 16,
        } },
    })
}

fn ci() -> Ci {
    ci_with("")
}

fn ci_with(settings: &str) -> Ci {
    Ci::start_for(&json!({ "Env": ["PATH=/bin:/.mvm/tools"] }), 2, settings)
}

#[test]
fn a_job_reaches_its_healthy_service_by_name_and_shares_no_secrets() {
    let ci = ci();
    let server =
        "echo \"service: $KEY/$OWN.\"; sleep 2; mkdir /tmp/www; echo served >/tmp/www/index.html
                  httpd -h /tmp/www; touch /tmp/ready; exec sleep 999";
    let mut fields = with_service(&ci, server);
    let script = "wget -qO- http://web/; echo \"job: $KEY/$OWN.\"; test $(env | grep -c of-the) = 1
                  test $(awk '/MemTotal/ { print $2 }' /proc/meminfo) -le 131072";
    let id = ci.submit_fields(fields.clone(), script);
    let parts = ["served\n", "job: /***.", "web | service: ***/."];
    assert_has(&ci.ends(&id, "completed"), &parts);
    assert!(!ci.show(&id).to_string().contains("of-the-"));

    fields["services"]["web"]["memory_mib"] = json!(200);
    let large = ci.ends(&ci.submit_fields(fields, "true"), "failed");
    assert_has(
        &large,
        &["the services take 200 of the size's memory_mib = 256"],
    );
}

#[test]
fn a_service_that_exits_fails_the_job_without_its_output_in_the_error() {
    let ci = ci();
    for code in [0, 3] {
        let fields = with_service(&ci, &format!("printf 'last words %s' $KEY; exit {code}"));
        let id = ci.submit_fields(fields, "echo the command ran");
        let output = ci.ends(&id, "failed");
        assert_has(&output, &["web | last words ***", "web has exited"]);
        assert!(!output.contains("the command ran") && !output.contains("of-the-"));
        assert!(!ci.show(&id)["job"]["error"].to_string().contains("words"));
    }
}

/// Returns the script of a service that runs `last_step` on request.
fn ending_with(last_step: &str) -> String {
    format!(
        "mkdir /tmp/www; touch /tmp/www/index.html; httpd -h /tmp/www; touch /tmp/ready
         nc -l -p 9 </dev/null; {last_step}"
    )
}

/// Makes that request and waits until the service's port is closed, and a little longer, because a
/// command cannot see when the service's last process has ended.
const END_SERVICE: &str = "until nc web 9 </dev/null; do sleep 0.1; done
                           while wget -qO- http://web/; do sleep 0.1; done; sleep 3";

fn run_until_service_ends(ci: &Ci, last_step: &str, state: &str) -> (Value, String) {
    let id = ci.submit_fields(with_service(ci, &ending_with(last_step)), END_SERVICE);
    let output = ci.ends(&id, state);
    (ci.show(&id)["job"]["error"].clone(), output)
}

#[test]
fn a_service_that_crashes_fails_a_job_whose_command_succeeds() {
    let ci = ci();
    let (error, _) = run_until_service_ends(&ci, "exit 3", "failed");
    assert_has(&error.to_string(), &["the service web failed meanwhile"]);
    run_until_service_ends(&ci, "exit 0", "completed");
}

#[test]
#[ignore = "needs Gitea, which it installs from conda-forge"]
fn a_deployment_succeeds_although_its_service_crashes() {
    let directory = tempfile::tempdir().unwrap();
    let gitea = Gitea::start(directory.path(), free_ports(1)[0]);
    let ci = ci_with(&(gitea.repository() + "jobs_file = '.mvm-ci.toml'"));
    gitea.add_webhook(&ci.server);
    let (image, server) = (ci.path("image.tar"), ending_with("exit 3"));
    let job = |name: &str, is_deployment: bool| {
        format!(
            "[[job]]
             name = '{name}'
             image = '{image}'
             branches = ['main']
             deployment = {is_deployment}
             command = '''{END_SERVICE}'''
             [job.services.web]
             image = '{image}'
             command = ['sh', '-ec', '''{server}''']
             health = ['test', '-e', '/tmp/ready']
             memory_mib = 128
             disk_mib = 16\n"
        )
    };
    let jobs = job("test", false) + &job("ship", true);
    fs::write(directory.path().join("clone/.mvm-ci.toml"), jobs).unwrap();
    let commit = gitea.push("team", "main", "");
    for (name, status, state) in [
        ("test", "failure", "failed"),
        ("ship", "success", "completed"),
    ] {
        let link = gitea.wait_for_status_of(name, &commit, status);
        let output = ci.ends(link.rsplit('/').next().unwrap(), state);
        assert_has(&output, &["the service web, which has ended"]);
    }
}

#[test]
fn a_service_that_logs_much_does_not_fail_the_job() {
    let flood = "head -c 1000 /dev/zero | tr '\\0' x >/tmp/line
                 yes $(cat /tmp/line) | head -n 80000; echo last words";
    let (_, output) = run_until_service_ends(&ci(), flood, "completed");
    assert_has(&output, &["only its last 256 KiB", "web | last words"]);
}

#[test]
fn a_service_that_is_unhealthy_or_has_no_command_fails_the_job() {
    let ci = ci();
    let mut fields = with_service(&ci, "exec sleep 999");
    fields["services"]["web"]["health"] = json!(["sh", "-c", "echo no $KEY; exit 2"]);
    (fields["image"], fields["command"]) = (json!(ci.path("image.tar")), json!(["true"]));
    let run = |fields: &Value| {
        let flags = [
            "submit",
            "--kind=machine",
            "--time-limit=3s",
            "--payload",
            &fields.to_string(),
        ];
        ci.ends(ci.job(&flags, 0).trim(), "failed")
    };
    assert_has(&run(&fields), &["web | no ***", "healthy within 3s"]);
    fields["services"]["web"]["command"] = Value::Null;
    assert_has(&run(&fields), &["web could not start"]);
}
