//! The one list of public routes: the router, the document at `/api/openapi.json` and the help texts are made from it.
//!
//! What a route does is its handler's; how bodies look is in [`mvm_api_core`].

use mvm_api_core::{self as api, Read, shape};
use serde_json::json;

use super::{
    artifacts, backups, cluster, drain,
    endpoint::{Content, Endpoint},
    events, host, members, metrics, openapi, output, pages, queue, rerun, schedules, v1, webhooks,
    work,
};
use crate::{auth::Scope, store::Store};

const OPEN: Option<Scope> = None;
const READ: Option<Scope> = Some(Scope::Read);
const SUBMIT: Option<Scope> = Some(Scope::Submit);
const WORKER: Option<Scope> = Some(Scope::Worker);
const ADMIN: Option<Scope> = Some(Scope::Admin);

const FORM: &str = "application/x-www-form-urlencoded";

/// The public routes, in the order in which one gets to know them.
pub(super) fn endpoints<S: Store>() -> Vec<Endpoint<S>> {
    let mut endpoints = jobs();
    endpoints.extend(ci());
    endpoints.extend(schedules());
    endpoints.extend(work());
    endpoints.extend(short_forms());
    endpoints.extend(members());
    endpoints.extend(node());
    endpoints
}

fn jobs<S: Store>() -> Vec<Endpoint<S>> {
    let submit = "submit a job (JSON: kind, payload, labels, priority ...)";
    vec![
        Endpoint::post(SUBMIT, "/api/v1/jobs", submit, v1::submit_job::<S>)
            .takes::<shape::JobSpec>(json!({"kind": "build", "payload": {"commit": "c633108"}, "labels": ["linux"], "priority": 1}))
            .submits(),
        Endpoint::get(READ, "/api/v1/jobs", "list jobs (limit, after, order, state, label ...)", v1::jobs::<S>).lists_jobs(),
        Endpoint::get(READ, "/api/v1/jobs/{id}", "get a job", v1::job::<S>)
            .reads()
            .answers::<Read<api::JobRead>>(200, "the job"),
        Endpoint::get(READ, "/api/v1/jobs/{id}/events", "follow a job's changes (server-sent events)", events::job::<S>)
            .streams::<api::Job>("job"),
        Endpoint::get(READ, "/api/v1/jobs/{id}/attempts", "list a job's attempts", v1::attempts::<S>)
            .reads()
            .answers::<Read<api::Attempts>>(200, "the attempts, oldest first; empty before the first claim"),
        Endpoint::get(READ, "/api/v1/jobs/{id}/attempts/{attempt}/{stream}", "get output that exceeds the log, from its node's disk", output::output::<S>)
            .parameter("path", "attempt", true, "the attempt's token", shape::Token::schema())
            .parameter("path", "stream", true, "the output stream", shape::Stream::schema())
            .problem(503)
            .reply(200, "the first 32 MiB and the end of the output", Content::Bytes)
            .reply(307, "another node has the output", Content::Nothing)
            .location("URL on the node that has the output"),
        Endpoint::get(READ, "/api/v1/jobs/{id}/log", "get an attempt's output (attempt, from)", v1::log::<S>)
            .reads()
            .required_query("attempt", "the attempt's token", shape::Token::schema())
            .query("from", "the number of the first chunk", shape::Unsigned32::schema())
            .answers::<Read<api::Log>>(200, "a page of chunks; empty if there is no such attempt"),
        Endpoint::get(READ, "/api/v1/jobs/{id}/log/events", "follow a job's output (server-sent events)", events::log::<S>)
            .query("attempt", "follow this attempt only; by default, the latest and later attempts", shape::Token::schema())
            .query("from", "the number of the first chunk", shape::Unsigned32::schema())
            .header("Last-Event-ID", "the id of the last event received: ATTEMPT:NEXT", shape::EventId::schema())
            .streams::<api::Chunk>("chunk"),
        Endpoint::post(SUBMIT, "/api/v1/jobs/{id}/cancel", "cancel a job", v1::cancel::<S>).moves(),
        Endpoint::post(SUBMIT, "/api/v1/jobs/{id}/retry", "retry a failed or dead job", rerun::retry::<S>).moves(),
        Endpoint::post(SUBMIT, "/api/v1/jobs/{id}/rerun", "run a finished job again, as a new job (JSON: force)", rerun::rerun::<S>)
            .takes::<api::Rerun>(json!({"force": false}))
            .changes()
            .problem(409)
            .answers::<api::Changed>(201, "the new job")
            .location("URL of the new job"),
        Endpoint::post(SUBMIT, "/api/v1/jobs/{id}/release", "release a deployment that is held, or whose outcome is unknown", rerun::release::<S>)
            .problem(409)
            .problem(503)
            .problem(504)
            .answers::<api::Changed>(200, "the job's current state"),
        Endpoint::delete(ADMIN, "/api/v1/jobs/{id}", "delete a job that has ended, with its output and artifacts", artifacts::delete_job::<S>)
            .changes()
            .problem(409)
            .reply(204, "the job is deleted", Content::Nothing),
    ]
}

fn ci<S: Store>() -> Vec<Endpoint<S>> {
    let of_attempt = |endpoint: Endpoint<S>| {
        endpoint
            .parameter(
                "path",
                "attempt",
                true,
                "the attempt's token",
                shape::Token::schema(),
            )
            .problem(503)
    };
    let list = Endpoint::get(
        READ,
        "/api/v1/jobs/{id}/attempts/{attempt}/artifacts",
        "list an attempt's artifacts",
        artifacts::index::<S>,
    );
    let file = Endpoint::get(
        READ,
        "/api/v1/jobs/{id}/attempts/{attempt}/artifacts/{*path}",
        "get an artifact",
        artifacts::file::<S>,
    );
    let webhook = Endpoint::post(
        OPEN,
        "/api/v1/webhooks",
        "receive a forge's webhook, verified by its secret",
        webhooks::receive::<S>,
    );
    vec![
        of_attempt(list).answers::<api::Artifacts>(200, "the files"),
        of_attempt(file)
            .parameter(
                "path",
                "path",
                true,
                "the file's path",
                json!({"type": "string", "minLength": 1}),
            )
            .reply(
                200,
                "the file; pages, images and text have their media type",
                Content::Bytes,
            ),
        [400, 403, 404, 408, 413, 504]
            .into_iter()
            .fold(webhook, Endpoint::problem)
            .answers::<api::Delivered>(202, "the push is stored")
            .answers::<api::Delivered>(200, "it is a repetition, or starts no job"),
    ]
}

fn schedules<S: Store>() -> Vec<Endpoint<S>> {
    let example = || json!({"cron": "30 2 * * *", "job": {"kind": "report", "payload": {}}});
    vec![
        Endpoint::get(
            READ,
            "/api/v1/schedules",
            "list schedules",
            schedules::list::<S>,
        )
        .reads()
        .answers::<Read<api::Schedules>>(200, "all schedules, sorted by name"),
        Endpoint::put(
            SUBMIT,
            "/api/v1/schedules/{name}",
            "create or replace a schedule (JSON: cron, job, missed)",
            schedules::set::<S>,
        )
        .named()
        .takes::<api::SetSchedule>(example())
        .changes()
        .answers::<api::ScheduleSet>(200, "the schedule is active"),
        Endpoint::delete(
            SUBMIT,
            "/api/v1/schedules/{name}",
            "delete a schedule",
            schedules::remove::<S>,
        )
        .named()
        .changes()
        .problem(404)
        .reply(
            204,
            "the schedule is deleted; jobs that it submitted remain",
            Content::Nothing,
        ),
    ]
}

fn work<S: Store>() -> Vec<Endpoint<S>> {
    vec![
        Endpoint::post(WORKER, "/api/v1/workers", "announce a worker, and wait for a job (JSON: worker, slots, busy, labels, kinds, wait)", work::contact::<S>)
            .takes::<api::Contact>(json!({"worker": "builder-1", "slots": 2, "busy": 0, "labels": ["linux"], "kinds": ["build"]}))
            .problem(503)
            .answers::<api::Prospect>(200, "whether a job is ready; with `wait`, as soon as one is, or after 2 s"),
        Endpoint::get(READ, "/api/v1/workers", "list the workers that announced themselves to this node", work::workers::<S>)
            .answers::<api::Workers>(200, "the workers of the last 24 hours, sorted by name"),
        Endpoint::post(ADMIN, "/api/v1/workers/drain", "stop or resume giving jobs to a worker (JSON: worker, draining)", drain::set::<S>)
            .takes::<api::WorkerDrain>(json!({"worker": "builder-2", "draining": true}))
            .changes()
            .problem(409)
            .answers::<api::WorkerDrain>(200, "the change holds at every node"),
        Endpoint::get(READ, "/api/v1/workers/drained", "list the drained workers", drain::list::<S>)
            .reads()
            .answers::<Read<api::DrainedWorkers>>(200, "their names"),
        Endpoint::post(WORKER, "/api/v1/claims", "claim jobs (JSON: worker, slots, labels, kinds, start)", work::claim::<S>)
            .takes::<api::Offer>(json!({"worker": "builder-1", "slots": 2, "labels": ["linux"], "kinds": ["build"]}))
            .changes()
            .answers::<api::Leased<api::Claims>>(200, "the claimed jobs"),
        Endpoint::post(WORKER, "/api/v1/jobs/{id}/start", "start a claimed job (JSON: token)", work::start::<S>)
            .takes::<api::Held>(json!({"token": 1}))
            .moves(),
        Endpoint::post(WORKER, "/api/v1/jobs/{id}/renew", "renew the lease (JSON: token)", work::renew::<S>)
            .takes::<api::Held>(json!({"token": 1}))
            .changes()
            .problem(409)
            .answers::<api::Renewed>(200, "the lease is renewed"),
        Endpoint::post(WORKER, "/api/v1/jobs/{id}/log", "add output (JSON: token, number, stream, base64)", work::log::<S>)
            .takes::<api::Output>(json!({"token": 1, "number": 0, "stream": "stdout", "base64": "aGVsbG8K"}))
            .changes()
            .problem(409)
            .answers::<api::Logged>(200, "the log has the chunk"),
        Endpoint::post(WORKER, "/api/v1/jobs/{id}/finish", "finish an attempt (JSON: token, report)", work::finish::<S>)
            .takes::<api::Finish>(json!({"token": 1, "report": {"report": "failed", "error": "no space left", "permanent": false}}))
            .moves(),
        Endpoint::post(WORKER, "/api/v1/jobs/{id}/artifacts", "upload artifacts (JSON: token, node, files, bytes, pieces)", artifacts::upload::<S>)
            .takes::<api::ArtifactUpload>(json!({"token": 1, "files": 1, "bytes": 3, "pieces": [{"path": "out/a", "offset": 0, "base64": "aGkK"}]}))
            .problem(409)
            .problem(503)
            .problem(507)
            .answers::<api::ArtifactsReceived>(200, "the pieces are on one node's disk"),
        Endpoint::post(WORKER, "/api/v1/jobs/{id}/output", "upload output that exceeds the log (JSON: as for artifacts)", output::upload::<S>)
            .takes::<api::ArtifactUpload>(json!({"token": 1, "files": 1, "bytes": 3, "pieces": [{"path": "stdout", "offset": 0, "base64": "aGkK"}]}))
            .problem(409)
            .problem(503)
            .problem(507)
            .answers::<api::ArtifactsReceived>(200, "the pieces are on one node's disk"),
        Endpoint::post(WORKER, "/api/v1/jobs/{id}/chunks", "add several chunks of output (JSON: token, first, chunks)", work::chunks::<S>)
            .takes::<api::NewChunks>(json!({"token": 1, "first": 0, "chunks": [{"stream": "stdout", "base64": "aGVsbG8K"}]}))
            .changes()
            .problem(409)
            .answers::<api::Logged>(200, "the log has the chunks before `next`"),
        Endpoint::post(WORKER, "/api/v1/jobs/{id}/finish-and-claim", "finish an attempt and claim jobs (JSON: token, report, offer)", work::finish_and_claim::<S>)
            .takes::<api::FinishAndClaim>(json!({"token": 1, "report": {"report": "lost"}, "offer": {"worker": "builder-1"}}))
            .changes()
            .problem(409)
            .answers::<api::Leased<api::FinishedAndClaimed>>(200, "the job's new state, and the claimed jobs"),
        Endpoint::get(READ, "/api/v1/stats", "count the jobs in each state", v1::stats::<S>)
            .reads()
            .answers::<Read<api::Stats>>(200, "the number of jobs in each state"),
    ]
}

fn short_forms<S: Store>() -> Vec<Endpoint<S>> {
    let fetch = || json!({"url": "https://example.org/"});
    vec![
        Endpoint::post(
            SUBMIT,
            "/new-job",
            "submit a job that fetches a URL, or with kind=flow runs a workflow with it (form or JSON: url, kind, module, workflow)",
            queue::new_job::<S>,
        )
        .takes::<api::NewJob>(fetch())
        .takes_as::<api::NewJob>(FORM, fetch())
        .submits(),
        Endpoint::post(
            SUBMIT,
            "/queue/publish",
            "submit a job of any kind (JSON: kind, payload)",
            queue::publish::<S>,
        )
        .takes::<api::Publish>(json!({"kind": "report", "payload": {"week": 47}}),
        )
        .submits(),
        Endpoint::post(
            WORKER,
            "/queue/claim",
            "claim one job (JSON: worker, kinds)",
            queue::claim::<S>,
        )
        .takes::<api::ShortOffer>(json!({"worker": "reporter", "kinds": ["report"]}),
        )
        .changes()
        .answers::<api::Leased<api::ShortClaim>>(200, "the claimed job")
        .reply(204, "there is nothing to claim", Content::Nothing),
        Endpoint::post(
            WORKER,
            "/queue/status/{id}",
            "change a job's state (JSON: state, token)",
            queue::set_status::<S>,
        )
        .takes::<api::SetStatus>(json!({"state": "in_progress", "token": 1}))
        .moves(),
        Endpoint::get(READ, "/queue/status/{id}", "get a job", queue::status::<S>)
            .reads()
            .answers::<Read<api::JobRead>>(200, "the job"),
        Endpoint::get(READ, "/queue/list", "as /api/v1/jobs", queue::list::<S>).lists_jobs(),
        Endpoint::get(READ, "/queue/stats", "as /api/v1/stats", queue::stats::<S>)
            .reads()
            .answers::<Read<api::Stats>>(200, "the number of jobs in each state"),
    ]
}

fn members<S: Store>() -> Vec<Endpoint<S>> {
    let change = "change the members or the leader (JSON: action, node, address)";
    let report = "get a member's report through this node";
    let number = shape::NodeNumber::schema();
    vec![
        Endpoint::post(ADMIN, "/api/v1/members", change, members::change::<S>)
            .takes::<api::ChangeMembers>(json!({"action": "add", "node": 4, "address": "node4"}))
            .problem(409)
            .problem(503)
            .answers::<api::ChangeProgress>(200, "the change is complete")
            .answers::<api::ChangeProgress>(202, "the change is pending; repeat the request"),
        Endpoint::get(READ, "/api/v1/members/{node}", report, members::report::<S>)
            .parameter("path", "node", true, "the member's number", number)
            .problem(404)
            .problem(503)
            .answers::<api::MemberReport>(200, "the report"),
    ]
}

fn node<S: Store>() -> Vec<Endpoint<S>> {
    vec![
        Endpoint::get(
            READ,
            "/api/v1/node",
            "get this node's worker status: slots, busy, draining",
            host::node::<S>,
        )
        .answers::<api::HostView>(200, "the status of this node's worker"),
        Endpoint::get(
            READ,
            "/api/v1/node/ticket",
            "get the ticket for peer-to-peer connections to this node",
            host::ticket::<S>,
        )
        .answers::<api::NodeTicket>(200, "the ticket; null without `p2p = true`"),
        Endpoint::post(
            ADMIN,
            "/api/v1/backups",
            "back up the queue, on every node",
            backups::make::<S>,
        )
        .problem(503)
        .problem(504)
        .problem(507)
        .answers::<api::BackupView>(
            201,
            "every node has a backup of this name, apart from the node number",
        )
        .location("URL of this node's backup")
        .answers::<api::BackupView>(200, "an older leader has returned an earlier backup")
        .location("URL of this node's backup"),
        Endpoint::get(
            ADMIN,
            "/api/v1/backups",
            "list this node's backups",
            backups::list::<S>,
        )
        .problem(503)
        .answers::<api::BackupsView>(200, "the backups, newest first"),
        Endpoint::get(
            ADMIN,
            "/api/v1/backups/{backup}",
            "download a backup from this node",
            backups::fetch::<S>,
        )
        .parameter(
            "path",
            "backup",
            true,
            "the backup's name",
            shape::Text::schema(),
        )
        .problem(404)
        .problem(503)
        .reply(200, "an SQLite database", Content::Database),
        Endpoint::post(
            ADMIN,
            "/api/v1/node/drain",
            "stop or resume claiming jobs (JSON: draining)",
            host::drain::<S>,
        )
        .takes::<api::Drain>(json!({"draining": true}))
        .answers::<api::WorkerView>(200, "the status of this node's worker"),
        Endpoint::get(
            OPEN,
            "/health",
            "200 while the process is running",
            cluster::health::<S>,
        )
        .answers::<api::Health>(200, "the process is running"),
        Endpoint::get(
            OPEN,
            "/ready",
            "200 while this node reaches a leader with a quorum",
            cluster::ready::<S>,
        )
        .problem(503)
        .answers::<api::Ready>(200, "the node is ready for linearizable requests"),
        Endpoint::get(
            READ,
            "/metrics",
            "Prometheus metrics",
            metrics::metrics::<S>,
        )
        .reply(
            200,
            "the metrics, in the format that Accept selects",
            Content::Metrics,
        ),
        Endpoint::get(
            READ,
            "/cluster",
            "members, leader, term, log",
            cluster::cluster::<S>,
        )
        .answers::<api::Cluster>(
            200,
            "this node's view of the cluster, even during a partition",
        ),
        Endpoint::get(
            READ,
            "/api/openapi.json",
            "this API as an OpenAPI document",
            openapi::openapi::<S>,
        )
        .answers::<shape::Document>(200, "OpenAPI 3.1"),
        Endpoint::get(READ, "/", "HTML status page", pages::list::home::<S>).reply(
            200,
            "the page",
            Content::Html,
        ),
        Endpoint::get(
            READ,
            "/workflows/{id}",
            "HTML status page of a workflow",
            pages::workflow::page::<S>,
        )
        .reply(200, "the page", Content::Html)
        .problem(404)
        .problem(503),
    ]
}
