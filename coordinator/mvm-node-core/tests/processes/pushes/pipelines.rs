//! Needs, deployments, tags, jobs files, and running a job again.

mod deployments;
mod files;
mod reruns;
mod tags;
mod triggers;

use super::*;

const SHIP: &str = "needs = ['test']\ndeployment = true";
const FILE: &str = "jobs_file = 'ci/jobs.toml'";

fn job(name: &str, keys: &str) -> String {
    format!("\n[[repository.job]]\nname = '{name}'\nimage = 'a'\ncommand = 'true'\n{keys}\n")
}

fn team(keys: &str, jobs: &[(&str, &str)]) -> Team {
    let jobs = String::from_iter(jobs.iter().map(|(name, keys)| job(name, keys)));
    Team::configured(1, &format!("{keys}{jobs}"))
}

fn failure() -> Value {
    json!({ "report": "failed", "error": "exit code 1", "permanent": false })
}

fn id(job: &Value) -> &str {
    job["id"].as_str().unwrap()
}

fn tag(name: &str, after: &str) -> String {
    push(name, "0", after).replace("/heads/", "/tags/")
}

impl Team {
    /// Waits until no task can run, and the queue has passed on each end to the dependents.
    pub(super) fn settle(&self) {
        wait("the queue is at rest", || {
            let jobs = self.all_jobs();
            let open = Vec::from_iter(jobs.iter().filter(|job| job["finished_at_ms"].is_null()));
            let is_open = |id: &Value| open.iter().any(|job| job["id"] == *id);
            let busy = open
                .iter()
                .find(|job| match job["waits_for"] == "dependencies" {
                    true => !job["dependencies"].as_array().unwrap().iter().any(is_open),
                    false => job["kind"] != "machine",
                });
            busy.map_or(Ok(()), |job| Err(job.to_string()))
        });
    }

    /// Claims all jobs that can start. They must be these, each with its commit's digit.
    #[track_caller]
    fn take<const N: usize>(&self, expected: [&str; N]) -> [Value; N] {
        let mut claims = Vec::new();
        wait("the jobs are claimed", || {
            self.settle();
            let answer = self.post(
                "claims",
                &json!({ "worker": "w", "slots": 9, "start": true }),
            );
            claims.extend(answer.json()["claims"].as_array().unwrap().clone());
            (claims.len() >= N)
                .then_some(())
                .ok_or(format!("{claims:?}"))
        });
        let name = |claim: &Value| {
            let [name, commit] =
                ["name", "revision"].map(|key| claim["payload"][key].as_str().unwrap());
            format!("{name} {commit:.1}")
        };
        claims.sort_by_key(name);
        assert_eq!(Vec::from_iter(claims.iter().map(name)), expected);
        claims.try_into().unwrap()
    }

    fn close(&self, claim: &Value, report: &Value) {
        let body = json!({ "token": claim["token"], "report": report });
        assert_eq!(
            self.post(&format!("jobs/{}/finish", id(claim)), &body)
                .status,
            200
        );
    }

    #[track_caller]
    fn run(&self, expected: &str, report: &Value) -> Value {
        let [claim] = self.take([expected]);
        self.close(&claim, report);
        claim
    }

    fn rerun(&self, job: &str, force: bool) -> Answer {
        self.post(&format!("jobs/{job}/rerun"), &json!({ "force": force }))
    }

    #[track_caller]
    fn refuses(&self, job: &str, cause: &str) {
        let answer = self.rerun(job, false);
        assert!(
            answer.status == 409 && answer.text().contains(cause),
            "{}",
            answer.text()
        );
    }

    /// Returns the end of the link of a commit's status, once nothing more is to be posted.
    #[track_caller]
    fn link(&self, name: &str, digit: &str, state: &str) -> String {
        self.settle();
        let statuses = self.forge.lock().unwrap().statuses.clone();
        let latest = statuses.iter().rfind(|(commit, it)| {
            commit.starts_with(digit) && it["context"] == format!("mvm-ci/{name}")
        });
        let status = &latest.unwrap().1;
        assert_eq!(status["state"], state, "{status}");
        status["target_url"]
            .as_str()
            .unwrap()
            .replace("https://ci.example/jobs/", "")
    }

    /// Waits until a page has all these parts, and returns it.
    #[track_caller]
    fn shows(&self, path: &str, parts: &[&str]) -> String {
        wait(&parts.join(", "), || {
            let page = self.call("GET", path, "").text();
            match parts.iter().all(|part| page.contains(part)) {
                true => Ok(page),
                false => Err(page),
            }
        })
    }

    fn set_tags(&self, tags: &[(&str, &str)]) {
        let tags = tags
            .iter()
            .map(|(name, digit)| ((*name).to_owned(), digit.repeat(40)));
        self.forge.lock().unwrap().tags.extend(tags);
    }

    fn commit(&self, digit: &str, file: Option<&str>) {
        let file = file.map(|text| text.replace("repository.", ""));
        self.forge
            .lock()
            .unwrap()
            .commits
            .insert(digit.repeat(40), file);
    }

    fn await_poll(&self) {
        self.settle();
        let lists = self.forge.lock().unwrap().lists;
        self.until("a poll has ended", |forge| forge.lists > lists + 1);
    }

    fn reconfigure(&mut self, old: &str, new: &str) {
        self.settle();
        self.cluster.kill(1);
        let path = self.cluster.directory().join("mvm-ci.toml");
        fs::write(&path, fs::read_to_string(&path).unwrap().replace(old, new)).unwrap();
        self.cluster.start(1);
        self.cluster.wait_ready(1);
    }
}
