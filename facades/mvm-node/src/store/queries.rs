//! Answers the product's later queries with the released ones, by complete scans.

use mvm_node_core::consensus::Reading;
use mvm_queue_core::{
    Answer, Filter, Job, JobState, Order, PAGE_MAX, Query, count_ready, sql::SERVING_VERSION_MIN,
};

pub(super) async fn read_compatibly<F: Future<Output: Into<Reading>>>(
    query: Query,
    read: impl Fn(Query) -> F,
) -> Reading {
    if query.version() <= SERVING_VERSION_MIN {
        return read(query).await.into();
    }
    if let Some(answer) = query.fallback(SERVING_VERSION_MIN) {
        return match read(Query::Stats).await.into() {
            Reading::Done { log_index, .. } => Reading::Done { answer, log_index },
            failed => failed,
        };
    }
    let (lookup, mut after, wanted) = match &query {
        Query::Find {
            lookup,
            after,
            limit,
        } => (Some(lookup), *after, PAGE_MAX.min(*limit)),
        _ => (None, None, u32::MAX),
    };
    let (mut found, mut limit) = (Vec::new(), PAGE_MAX);
    loop {
        let filter = Filter {
            state: lookup.is_none().then_some(JobState::Pending),
            ..Filter::default()
        };
        let page = Query::List {
            after,
            limit,
            order: Order::NewestFirst,
            filter,
        };
        let reading = read(page).await.into();
        let Reading::Done {
            answer: Answer::Jobs { jobs, next },
            log_index,
        } = reading
        else {
            return reading;
        };
        let mut jobs = Vec::from_iter(jobs.into_iter().map(Job::from).zip(0..));
        jobs.retain(|(job, _)| lookup.is_none_or(|it| it.matches(job)));
        // Only a page's end has a cursor, so a page with too many is read again without them.
        if let Some((_, place)) = jobs.get(wanted as usize - found.len()) {
            limit = *place;
            continue;
        }
        found.extend(jobs.into_iter().map(|(job, _)| job));
        if next.is_none() || found.len() == wanted as usize {
            let answer = match lookup {
                Some(_) => Answer::Jobs {
                    jobs: found.into_iter().map(Into::into).collect(),
                    next,
                },
                None => count_ready(&query, found.iter()),
            };
            return Reading::Done { answer, log_index };
        }
        after = next;
    }
}
