//! The node's configuration and the job files, with what their authors mean by them.

use crate::repository::Repository;

pub(super) const URL: &str = "https://forge.example/team/app";
pub(super) const SECRET: &str = "the-deploy-key";
pub(super) const STARTER: &str = "releaser";
pub(super) const TIME_LIMIT_MS: i64 = 120_000;

pub(super) fn repository(forge: &str) -> Vec<Repository> {
    let text = format!(
        "url = '{URL}'
        forge = '{forge}'
        webhook_secret_file = '/hook'
        token_file = '/token'
        jobs_file = 'ci.toml'
        [[job]]
        name = 'test'
        image = 'a'
        command = 'a'
        branches = ['*']
        tags = ['*']
        forks = true
        [[allow]]
        branches = ['main', 'release/*']
        tags = ['v*']
        secrets.KEY = '/key'
        targets = ['live', 'stage']
        schedules = true
        starters = ['{STARTER}']
        required_labels = []
        [[allow]]
        branches = ['*']
        forks = true
        required_labels = ['untrusted']"
    );
    let settings = vec![toml::from_str(&text).unwrap()];
    Repository::all(settings, Some("https://ci"), &|_| Ok(SECRET.into())).unwrap()
}

/// Returns whether the configuration is meant to trust a ref.
pub(super) fn is_granted(reference: &str) -> bool {
    ["main", "release/1", "release/2", "v1", "v2"].contains(&reference)
}

pub(super) type File = &'static [Definition];

pub(super) const PLAIN: File = &[deployment("deploy", "live", &["test"])];
pub(super) const RENAMED: File = &[deployment("ship", "live", &["test"])];
pub(super) const NAMED: File = &[deployment("deploy", "live", &["test"]).named()];
pub(super) const CHAIN: File = &[
    deployment("staging", "stage", &[]),
    job("smoke", &["staging"]),
    deployment("production", "live", &["smoke"]),
];
pub(super) const NAMED_CHAIN: File = &[CHAIN[0].named(), CHAIN[1], CHAIN[2].named()];
pub(super) const SHARDED: File = &[
    Definition {
        is_sharded: true,
        ..job("hunt", &[])
    },
    deployment("deploy", "live", &["hunt"]),
];
pub(super) const BUILT: File = &[
    Definition {
        keys: "artifacts = ['out']",
        ..job("build", &[])
    },
    deployment("deploy", "live", &["build"]),
];
pub(super) const FILTERED: File = &[
    job("lint", &[]).filtered(),
    job("build", &[]).filtered(),
    deployment("deploy", "live", &["build"]).filtered(),
];
pub(super) const APPROVED: File = &[
    deployment("deploy", "live", &["test"]).manual(),
    Definition {
        keys: "always = true",
        ..job("notify", &["deploy"])
    },
];
pub(super) const NIGHTLY: File = &[
    BUILT[0],
    Definition {
        is_scheduled: true,
        is_sharded: true,
        refs: "branches = ['*']\nschedule = '* * * * *'",
        ..job("hunt", &["build"])
    },
];
pub(super) const REVIEWED: File = &[
    Definition {
        refs: "branches = ['main']\npull_requests = ['main']",
        ..job("review", &["test"]).filtered()
    },
    Definition {
        refs: "branches = ['main']\npull_requests = ['main']",
        keys: "secrets = ['KEY']",
        ..job("preview", &[])
    },
];
pub(super) const STACKED: File = &[Definition {
    refs: "branches = []\npull_requests = ['*']",
    ..job("review", &[]).filtered()
}];
pub(super) const TRIGGERED: &[File] = &[
    FILTERED,
    APPROVED,
    NIGHTLY,
    REVIEWED,
    PLAIN,
    &[FILTERED[1], BUILT[1]],
    &[SHARDED[0].filtered(), FILTERED[0]],
    &[SHARDED[0].manual(), SHARDED[1].named()],
    &[NAMED_CHAIN[0], CHAIN[1], NAMED_CHAIN[2].manual()],
];
pub(super) const ALL: &[File] = &[
    PLAIN,
    RENAMED,
    NAMED,
    CHAIN,
    SHARDED,
    NAMED_CHAIN,
    &[CHAIN[0], CHAIN[1]],
    &[PLAIN[0], deployment("docs", "site", &[])],
    &[
        Definition {
            keys: "always = true",
            ..job("tidy", &["test"])
        },
        deployment("ship", "live", &["tidy"]).named(),
    ],
    &[Definition {
        keys: "secrets = ['KEY']",
        ..job("steal", &[])
    }],
    &[Definition {
        keys: "no TOML",
        ..job("broken", &[])
    }],
];

/// A job of a file. `test` is the node's own job.
#[derive(Clone, Copy)]
pub(super) struct Definition {
    pub(super) name: &'static str,
    pub(super) needs: &'static [&'static str],
    /// What a deployment overwrites, whatever its name is.
    pub(super) place: Option<&'static str>,
    /// The place, if the file names it. All refs then share it.
    pub(super) target: Option<&'static str>,
    pub(super) is_sharded: bool,
    pub(super) is_filtered: bool,
    pub(super) is_manual: bool,
    pub(super) is_scheduled: bool,
    /// The keys that select refs, unless it runs for all.
    refs: &'static str,
    keys: &'static str,
}

const fn job(name: &'static str, needs: &'static [&'static str]) -> Definition {
    Definition {
        name,
        needs,
        place: None,
        target: None,
        is_sharded: false,
        is_filtered: false,
        is_manual: false,
        is_scheduled: false,
        refs: "",
        keys: "",
    }
}

const fn deployment(
    name: &'static str,
    place: &'static str,
    needs: &'static [&'static str],
) -> Definition {
    Definition {
        place: Some(place),
        keys: "deployment = true\nsecrets = ['KEY']\nlosses_max = 3",
        ..job(name, needs)
    }
}

impl Definition {
    const fn named(self) -> Self {
        Self {
            target: self.place,
            ..self
        }
    }

    const fn filtered(self) -> Self {
        Self {
            is_filtered: true,
            ..self
        }
    }

    const fn manual(self) -> Self {
        Self {
            is_manual: true,
            ..self
        }
    }

    /// Returns the names of its jobs.
    pub(super) fn names(&self) -> Vec<String> {
        match self.is_sharded {
            true => [1, 2]
                .map(|index| format!("{} ({index}/2)", self.name))
                .into(),
            false => vec![self.name.into()],
        }
    }

    pub(super) fn text(&self) -> String {
        let Self {
            name, needs, keys, ..
        } = self;
        let target = self.target.map(|it| format!("target = '{it}'"));
        let all_refs = format!(
            "branches = ['*']\ntags = ['*']\nforks = {}",
            self.place.is_none()
        );
        format!(
            "[[job]]\nname = '{name}'\nimage = 'a'\ncommand = 'a'\nneeds = {needs:?}\n{keys}\n\
             time_limit = '{TIME_LIMIT_MS}ms'\n\
             manual = {}\n{}\n{}\n{}\n{}\n",
            self.is_manual,
            if self.refs.is_empty() {
                &all_refs
            } else {
                self.refs
            },
            if self.is_filtered {
                "paths = ['src']"
            } else {
                ""
            },
            target.unwrap_or_default(),
            if self.is_sharded { "shards = 2" } else { "" },
        )
    }
}

/// Returns the definition of a job or of a shard.
pub(super) fn definition(file: File, name: &str) -> Definition {
    let found = file
        .iter()
        .find(|it| name.split(' ').next() == Some(it.name));
    found.copied().unwrap_or(job("test", &[]))
}

/// Returns the names of the jobs that a job needs, directly or not.
pub(super) fn all_needs(file: File, name: &str) -> Vec<String> {
    let needs = definition(file, name).needs.iter();
    needs
        .flat_map(|need| [definition(file, need).names(), all_needs(file, need)].concat())
        .collect()
}
