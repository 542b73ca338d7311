//! Fills in the templates of machine tables. `literal` warns about those that stay as they are.
//!
//! A table without a `count` has templates only on request, because its files may hold those of
//! another program.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    sync::LazyLock,
};

use minijinja::{
    Environment, Error, ErrorKind, UndefinedBehavior, Value, context, syntax::SyntaxConfig,
};
use mvm_text::{listed, quoted};
use regex::Regex;
use serde::Serialize;

use super::machine::MachineTable;
use crate::{machine::MachineConfig, member::Member, provision::GuestContent};

/// The instructions that one template may run: plenty for nested loops over the largest group.
const TEMPLATE_FUEL: u64 = 5_000_000;

/// The machines of one table, in the order of their numbers.
pub(super) struct TableMachines {
    name: String,
    pub(super) machines: Vec<String>,
    has_templates: bool,
}

/// A template has a syntax error or uses an undefined variable.
pub(super) struct TemplateError {
    /// The path of the string in the file.
    pub(super) keys: Vec<String>,
    pub(super) problem: String,
}

/// The template variables of one machine.
#[derive(Serialize)]
struct TemplateVariables<'a> {
    name: &'a str,
    number: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
}

impl TableMachines {
    pub(super) fn new(name: &str, table: &MachineTable) -> TableMachines {
        TableMachines {
            name: name.to_owned(),
            machines: match table.count {
                Some(count) => (1..=count)
                    .map(|number| format!("{name}{number}"))
                    .collect(),
                None => vec![name.to_owned()],
            },
            has_templates: table.templates.unwrap_or(table.count.is_some()),
        }
    }
}

/// Replaces the templates in `machines`, and returns their key paths in the file.
pub(super) fn render(
    tables: &[TableMachines],
    machines: &mut [MachineConfig],
    members: &BTreeMap<String, Member>,
    variant: &str,
    variants: &[String],
) -> Result<BTreeSet<Vec<String>>, TemplateError> {
    let describe = |name: &str, number| {
        let address = members[name]
            .cards
            .first()
            .map(|card| card.ipv4.to_string());
        Value::from_serialize(TemplateVariables {
            name,
            number,
            address,
        })
    };
    // NAT routers have no table.
    let mut by_name = BTreeMap::from_iter(members.keys().map(|name| (name, describe(name, 1))));
    let mut groups = BTreeMap::<_, Vec<Value>>::new();
    for table in tables {
        for (name, number) in table.machines.iter().zip(1..) {
            by_name.insert(name, describe(name, number));
            groups
                .entry(&table.name)
                .or_default()
                .push(by_name[name].clone());
        }
    }
    let mut engine = engine();
    engine.add_global("variant", Value::from(variant));
    engine.add_global("machines", Value::from_serialize(&by_name));
    engine.add_global("groups", Value::from_serialize(&groups));

    let mut rendered = BTreeSet::new();
    for table in tables.iter().filter(|table| table.has_templates) {
        let group = &groups[&table.name];
        for machine in &mut *machines {
            let Some(place) = table.machines.iter().position(|name| *name == machine.name) else {
                continue;
            };
            let mut peers = group.clone();
            let own = peers.remove(place);
            let variables = context! { members => group, peers => peers, ..own };
            let mut fill = |text: &mut String, keys: &[&str]| -> Result<(), TemplateError> {
                let keys = [&["machines", &table.name], keys].concat();
                let keys = Vec::from_iter(keys.into_iter().map(str::to_owned));
                rendered.insert(keys.clone());
                if let Some(name) = unknown_variant(text, variants) {
                    let (name, known) = (quoted(name), listed(variants));
                    let problem = format!("there is no variant {name}, only {known}");
                    return Err(TemplateError { keys, problem });
                }
                // The engine panics at some templates, such as one that reverses an empty list.
                *text = catch_unwind(AssertUnwindSafe(|| engine.render_str(text, &variables)))
                    .unwrap_or_else(|_| Err(ErrorKind::InvalidOperation.into()))
                    .map_err(|error| TemplateError {
                        keys,
                        problem: explain(&error, text, tables),
                    })?;
                Ok(())
            };
            for_each_template(machine, &mut fill)?;
            for upgrade in &mut machine.upgrades {
                for_each_template(&mut upgrade.config, |text, keys| {
                    fill(text, &[&["upgrades"], keys].concat())
                })?;
            }
        }
    }
    Ok(rendered)
}

/// Returns a string that a template compares with `variant`, and that is not in `variants`.
fn unknown_variant<'a>(template: &'a str, variants: &[String]) -> Option<&'a str> {
    static PATTERNS: LazyLock<[Regex; 2]> = LazyLock::new(|| {
        // Raw blocks and comments match without the group.
        let tag = r"(?s)\{%\W*raw\b.*?endraw|\{%#.*?#%\}|(\{[{%].*?[}%]\})";
        let name = r#"\s*["'][^"']*["']\s*"#;
        let list = format!(r"(not\s+)?in\s*[\[(]({name},?)+");
        let comparison = format!(r"\bvariant\s*([=!]={name}|{list})|{name}[=!]=\s*variant\b\s*");
        [tag, comparison.as_str()].map(|it| Regex::new(it).expect("the pattern is valid"))
    });
    // A template may have a variable of its own with this name.
    if !template.contains("variant")
        || !(engine().template_from_str(template).ok()?)
            .undeclared_variables(false)
            .contains("variant")
    {
        return None;
    }
    let [tags, comparisons] = &*PATTERNS;
    let operators = ['.', '~', '+', '|', '['];
    tags.captures_iter(template)
        .filter_map(|tag| Some(tag.get(1)?.as_str()))
        .flat_map(|tag| {
            // `variant == "v" ~ number` compares with another string.
            comparisons.find_iter(tag).filter(move |found| {
                !tag[..found.start()].trim_end().ends_with(operators)
                    && !tag[found.end()..].starts_with(operators)
            })
        })
        .flat_map(|found| found.as_str().split(['"', '\'']).skip(1).step_by(2))
        .find(|name| !variants.iter().any(|known| known.as_str() == *name))
}

fn engine() -> Environment<'static> {
    // Jinja's own comments would swallow the `${#array}` of a shell script.
    let syntax = SyntaxConfig::builder()
        .comment_delimiters("{%#", "#%}")
        .build();
    let mut engine = Environment::new();
    engine.set_syntax(syntax.expect("the delimiters differ"));
    engine.set_undefined_behavior(UndefinedBehavior::Strict);
    engine.set_keep_trailing_newline(true);
    engine.set_fuel(Some(TEMPLATE_FUEL));
    engine.add_filter("join_as", join_as);
    engine
}

/// `members | join_as("{name}={address}", " ")`
fn join_as(machines: &Value, pattern: &str, separator: Option<&str>) -> Result<String, Error> {
    if machines.is_undefined() {
        return Err(ErrorKind::UndefinedError.into());
    }
    if pattern.contains("{{") {
        let problem = "the pattern of join_as has single braces, as in {name}";
        return Err(Error::new(ErrorKind::InvalidOperation, problem));
    }
    let write = |machine: Value| {
        let (mut written, mut rest) = (String::new(), pattern);
        while let Some((before, after)) = rest.split_once('{') {
            written += before;
            let is_word = |word: &str| {
                let is_letter = |letter: char| letter.is_alphanumeric() || letter == '_';
                word.starts_with(char::is_alphabetic) && word.chars().all(is_letter)
            };
            let field = after
                .split_once('}')
                .filter(|(word, _)| is_word(word.trim()));
            // Other braces are text, as in JSON and in a shell's `${HOME}`.
            let Some((field, after)) = field.filter(|_| !before.ends_with('$')) else {
                written.push('{');
                rest = after;
                continue;
            };
            let field = field.trim();
            let value = machine.get_attr(field)?;
            if value.is_undefined() {
                let problem = format!("{{{field}}} is undefined");
                return Err(Error::new(ErrorKind::UndefinedError, problem));
            }
            written += &value.to_string();
            rest = after;
        }
        Ok(written + rest)
    };
    let written: Result<Vec<String>, Error> = machines.try_iter()?.map(write).collect();
    Ok(written?.join(separator.unwrap_or(",")))
}

/// Calls `replace` with each string of a machine that is a template, and its keys in the table.
fn for_each_template(
    machine: &mut MachineConfig,
    mut replace: impl FnMut(&mut String, &[&str]) -> Result<(), TemplateError>,
) -> Result<(), TemplateError> {
    let provision = &mut machine.provision;
    for (path, file) in &mut provision.files {
        match &mut file.content {
            GuestContent::Text(text) => replace(text, &["files", path, "text"])?,
            GuestContent::Host(host) => {
                let mut text = host.to_string_lossy().into_owned();
                replace(&mut text, &["files", path, "host"])?;
                *host = PathBuf::from(text);
            }
        }
    }
    for (unit, text) in &mut provision.units {
        replace(text, &["units", unit])?;
    }
    for (variable, text) in &mut provision.environment {
        replace(text, &["environment", variable])?;
    }
    for service in &mut machine.services {
        for word in &mut service.command {
            replace(word, &["services", &service.name, "command"])?;
        }
        for (variable, text) in &mut service.environment {
            replace(text, &["services", &service.name, "environment", variable])?;
        }
    }
    replace(&mut machine.first_start.script, &["first_start"])?;
    for (service, command) in &mut machine.first_start.commands {
        for mut word in std::mem::take(command) {
            let was_empty = word.is_empty();
            replace(&mut word, &["services", service, "first_command"])?;
            // This lets one machine of a group have a flag that the others lack.
            if was_empty || !word.is_empty() {
                command.push(word);
            }
        }
    }
    if let Some(container) = &mut machine.container {
        let commands = [
            ("entrypoint", &mut container.entrypoint),
            ("command", &mut container.command),
            ("healthcheck", &mut container.health.command),
        ];
        for (key, command) in commands {
            for word in command.iter_mut().flatten() {
                replace(word, &["container", key])?;
            }
        }
        for (name, _) in &mut container.names {
            replace(name, &["container", "names"])?;
        }
    }
    Ok(())
}

fn explain(error: &Error, template: &str, tables: &[TableMachines]) -> String {
    let line = template
        .lines()
        .nth(error.line().unwrap_or(1).saturating_sub(1));
    let what = error
        .detail()
        .map_or_else(|| error.kind().to_string(), str::to_owned);
    let hint = match error.kind() {
        ErrorKind::UndefinedError
            if line.is_some_and(|line| line.contains("machines") || line.contains("groups")) =>
        {
            &format!(
                "; groups has {}, and machines has {}, each with name, number and address",
                listed(tables.iter().map(|table| &table.name)),
                listed(tables.iter().flat_map(|table| &table.machines))
            )
        }
        ErrorKind::UndefinedError => {
            "; a machine has name, number and address, and its group has members and peers"
        }
        ErrorKind::SyntaxError => "; to keep braces, put them between {% raw %} and {% endraw %}",
        _ => "",
    };
    let line = quoted(line.unwrap_or_default());
    format!("could not fill in the template {line}: {what}{hint}")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use expect_test::{Expect, expect};

    use super::*;
    use crate::Topology;

    fn parse(text: &str) -> Result<Topology, String> {
        Topology::parse(text, Path::new("t.toml")).map_err(|error| error.to_string())
    }

    /// Checks how `template` renders for the second machine in a group of three. One other machine
    /// sorts before the group.
    #[track_caller]
    fn check(template: &str, expected: Expect) {
        let text =
            format!("[machines.a]\n[machines.db]\ncount = 3\nfiles.'/f'.text = '''{template}'''");
        let rendered = parse(&text).map(|topology| {
            let members = topology.members().unwrap();
            match &members["db2"].config.provision.files["/f"].content {
                GuestContent::Text(text) => text.clone(),
                GuestContent::Host(_) => unreachable!(),
            }
        });
        expected.assert_eq(&rendered.unwrap_or_else(|error| error));
    }

    #[test]
    fn templates_know_the_machine_and_its_group() {
        check(
            "{{ name }} {{number}} {{ address }}",
            expect!["db2 2 192.168.1.3"],
        );
        check(
            r#"{{ members | join_as("{number}={name}") }}"#,
            expect!["1=db1,2=db2,3=db3"],
        );
        check(
            r#"{{ peers | join_as('{"a": "{address}"}', ' ') }}"#,
            expect![[r#"{"a": "192.168.1.2"} {"a": "192.168.1.4"}"#]],
        );
        check(
            "{% if number > 1 %}follow {{ members[0].name }}{% endif %}",
            expect!["follow db1"],
        );
    }

    #[test]
    fn templates_know_all_machines_and_groups() {
        check(
            "{{ machines.a.address }} {{ machines.db3.number }}",
            expect!["192.168.1.1 3"],
        );
        let of = |template: &str| {
            let text = format!(
                "machines.a = {{ templates = true, first_start = '{template}' }}
                machines.db.count = 2"
            );
            parse(&text).map(|mut topology| topology.machines.remove(0).first_start.script)
        };
        assert_eq!(
            of(r#"{{ name }} {{ groups.db | join_as("{name}") }}"#).unwrap(),
            "a db1,db2"
        );
        for misspelt in [
            "{{ machines.db.address }}",
            r#"{{ groups.bd | join_as("{name}") }}"#,
        ] {
            let error = of(misspelt).unwrap_err();
            assert!(error.contains("machines has a, db1, db2"), "{error}");
        }
    }

    #[test]
    fn only_one_machine_gets_the_flag_of_a_first_command() {
        let text = "[machines.n]
            count = 2
            services.s.command = ['s']
            services.s.first_command = ['s', '', '{% if number == 1 %}--new{% endif %}']";
        let machines = parse(text).unwrap().machines;
        assert_eq!(machines[0].first_start.commands["s"], ["s", "", "--new"]);
        assert_eq!(machines[1].first_start.commands["s"], ["s", ""]);
    }

    #[test]
    fn a_misspelt_pattern_is_never_taken_for_text() {
        for pattern in ["{ip_address}", "{ipv4}", "{ ip }", "{{name}}", "{{ name }}"] {
            let text = format!(
                "[machines.n]\ncount = 1\nenvironment.A = \"{{{{ members | join_as('{pattern}') }}}}\""
            );
            assert!(
                parse(&text).unwrap_err().contains("could not fill in"),
                "{pattern}"
            );
        }
        check(
            "{{ peers | join_as('${HOME}/{ name }') }}",
            expect!["${HOME}/db1,${HOME}/db3"],
        );
    }

    #[test]
    fn a_list_of_names_is_written_as_json() {
        let template = "{{ peers | map(attribute='name') | list }}";
        check(template, expect![[r#"["db1", "db3"]"#]]);
    }

    #[test]
    fn other_text_stays() {
        check(
            "${#list[@]} $name {name} <&> {% raw %}{{.Id}}{% endraw %}\n",
            expect![[r"
            ${#list[@]} $name {name} <&> {{.Id}}
        "]],
        );
        let topology = parse("[machines.a]\nenvironment.A = '{{ name }} {% x'").unwrap();
        assert_eq!(
            topology.machines[0].provision.environment["A"],
            "{{ name }} {% x"
        );
    }

    #[test]
    fn units_commands_and_environments_are_templates() {
        let text = "[machines.n]\ncount = 1\nimage = 'debian'\nenvironment.A = '{{ name }}'\nunits.'a.service'.Service.ExecStart = '{{ name }}'\n\
                    services.s = { command = ['a', '{{ name }}'], environment.B = '{{ name }}' }";
        let machine = parse(text).unwrap().machines.remove(0);
        let (provision, service) = (&machine.provision, &machine.services[0]);
        assert_eq!(provision.units["a.service"], "[Service]\nExecStart=n1\n");
        assert_eq!(
            [
                &provision.environment["A"],
                &service.command[1],
                &service.environment["B"]
            ],
            ["n1"; 3]
        );
    }

    #[test]
    fn mistakes_are_refused_with_their_line() {
        check(
            "a\nb={{ nmae }}",
            expect![[
                r#"t.toml:4: machines.db.files./f.text: could not fill in the template "b={{ nmae }}": undefined value; a machine has name, number and address, and its group has members and peers"#
            ]],
        );
        check(
            "{{.Id}}",
            expect![[
                r#"t.toml:4: machines.db.files./f.text: could not fill in the template "{{.Id}}": unexpected `.`; to keep braces, put them between {% raw %} and {% endraw %}"#
            ]],
        );
        check(
            "{{ peers | join_as('{ip}') }}",
            expect![[
                r#"t.toml:4: machines.db.files./f.text: could not fill in the template "{{ peers | join_as('{ip}') }}": {ip} is undefined; a machine has name, number and address, and its group has members and peers"#
            ]],
        );
        let refused = |text| parse(text).unwrap_err();
        expect!["t.toml:2: machines.n.count: count 0 is out of range (1 to 250)"]
            .assert_eq(&refused("[machines.n]\ncount = 0"));
        expect!["t.toml:3: machines.n.memory_mib: machine n1 has 1 MiB of memory; it must have at least 96 MiB"].assert_eq(&refused("[machines.n]\ncount = 2\nmemory_mib = 1"));
        expect![[r#"t.toml:3: machines.n2: the machine name "n2" is used twice"#]]
            .assert_eq(&refused("[machines.n]\ncount = 2\n[machines.n2]"));
        expect![[r#"t.toml:3: machines.n.files./k.host: could not read the host's file "n1.pem": No such file or directory (os error 2)"#]].assert_eq(&refused(
            "[machines.n]\ncount = 2\nfiles.'/k'.host = '{{ name }}.pem'",
        ));
    }
}
