//! Implements clap's traits for released types. Flags and help come from the internal type of the
//! same name, and values are read as clap's derive macros read them.
//!
//! The `_mut` methods, which every `Parser` calls, remove each value that they store. A flag that
//! remains has no field, and [`reject_unread`] reports it. So a new flag needs no code here.

use clap::{
    ArgMatches, Command, Error, FromArgMatches, Id, ValueEnum, builder::Resettable,
    error::ErrorKind, parser::ValueSource,
};

/// Defines structs and their conversions.
///
/// Each field names the function of this module that reads it. `without` is passed to [`augment`].
/// `defaults` lists the fields that only the internal type has.
macro_rules! released_args {
    ($(
        #[$doc:meta]
        struct $name:ident $(without [$($omit:literal),*])? {
            $($field:ident: $type:ty = $read:ident,)*
        } $(defaults [$($default:ident),*])?
    )*) => {$(
        #[$doc]
        #[derive(Debug)]
        pub struct $name {$(
            #[doc = concat!("The parsed value of `", stringify!($field), "`.")]
            pub $field: $type,
        )*}

        impl From<$name> for internal::$name {
            fn from(arguments: $name) -> Self {
                Self {
                    $($field: arguments.$field.into(),)*
                    $($($default: Default::default(),)*)?
                }
            }
        }

        impl Args for $name {
            fn group_id() -> Option<clap::Id> {
                internal::$name::group_id()
            }

            fn augment_args(command: clap::Command) -> clap::Command {
                delegate::augment(command, internal::$name::augment_args, &[$($($omit),*)?])
            }

            fn augment_args_for_update(command: clap::Command) -> clap::Command {
                let add = internal::$name::augment_args_for_update;
                delegate::augment(command, add, &[$($($omit),*)?])
            }
        }

        impl FromArgMatches for $name {
            fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
                Ok(Self { $($field: delegate::$read(matches, stringify!($field))?,)* })
            }

            fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
                $(update_field!($read, self.$field, matches, stringify!($field));)*
                Ok(())
            }

            fn from_arg_matches_mut(matches: &mut ArgMatches) -> Result<Self, clap::Error> {
                let parsed = Self { $($field: take_field!($read, matches, stringify!($field)),)* };
                delegate::reject_unread(Self::augment_args, None, matches)?;
                Ok(parsed)
            }

            fn update_from_arg_matches_mut(
                &mut self,
                matches: &mut ArgMatches,
            ) -> Result<(), clap::Error> {
                $(take_field!($read, matches, stringify!($field) => self.$field);)*
                delegate::reject_unread(Self::augment_args, None, matches)
            }
        }
    )*};
}

macro_rules! update_field {
    (nested, $field:expr, $matches:ident, $id:expr) => {
        $field.update_from_arg_matches($matches)?
    };
    ($read:ident, $field:expr, $matches:ident, $id:expr) => {
        if $matches.contains_id($id) {
            $field = delegate::$read($matches, $id)?;
        }
    };
}

/// Removes a field's value from the matches, and returns it or updates the field after `=>`.
macro_rules! take_field {
    (nested, $matches:ident, $id:expr) => {
        FromArgMatches::from_arg_matches_mut($matches)?
    };
    (nested, $matches:ident, $id:expr => $field:expr) => {
        $field.update_from_arg_matches_mut($matches)?
    };
    ($read:ident, $matches:ident, $id:expr) => {{
        let value = delegate::$read($matches, $id)?;
        // This fails only for an unknown id, which leaves nothing to remove.
        let _ = $matches.try_clear_id($id);
        value
    }};
    ($read:ident, $matches:ident, $id:expr => $field:expr) => {
        if $matches.contains_id($id) {
            $field = take_field!($read, $matches, $id);
        }
    };
}

/// Defines enums and their conversions. `without` is passed to [`augment`].
macro_rules! released_subcommands {
    ($(
        #[$doc:meta]
        enum $name:ident $(without [$($omit:literal),*])? {
            $($variant:ident $(($type:ty))? = $word:literal,)*
        }
    )*) => {$(
        #[$doc]
        #[derive(Debug)]
        pub enum $name {$(
            #[doc = concat!("The subcommand `", $word, "`.")]
            $variant $(($type))?,
        )*}

        impl From<$name> for internal::$name {
            fn from(command: $name) -> Self {
                match command {$(
                    $name::$variant $((binding!(inner: $type)))? => {
                        Self::$variant $((<$type>::into(inner)))?
                    }
                )*}
            }
        }

        impl Subcommand for $name {
            fn augment_subcommands(command: clap::Command) -> clap::Command {
                delegate::augment(command, internal::$name::augment_subcommands, &[$($($omit),*)?])
            }

            fn augment_subcommands_for_update(command: clap::Command) -> clap::Command {
                let add = internal::$name::augment_subcommands_for_update;
                delegate::augment(command, add, &[$($($omit),*)?])
            }

            fn has_subcommand(name: &str) -> bool {
                matches!(name, $($word)|*)
            }
        }

        impl FromArgMatches for $name {
            fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
                match matches.subcommand() {
                    $(Some(($word, _flags)) => {
                        Ok(Self::$variant $((<$type>::from_arg_matches(_flags)?))?)
                    })*
                    _ => Err(delegate::subcommand_error(matches)),
                }
            }

            fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
                match (self, matches.subcommand()) {
                    $($((Self::$variant(inner), Some(($word, flags))) => {
                        <$type>::update_from_arg_matches(inner, flags)?;
                    })?)*
                    (command, Some(_)) => *command = Self::from_arg_matches(matches)?,
                    (_, None) => {}
                }
                Ok(())
            }

            fn from_arg_matches_mut(matches: &mut ArgMatches) -> Result<Self, clap::Error> {
                let error = delegate::subcommand_error(matches);
                let Some((name, mut flags)) = matches.remove_subcommand() else {
                    return Err(error);
                };
                let parsed = match name.as_str() {
                    $($word => Self::$variant $((<$type>::from_arg_matches_mut(&mut flags)?))?,)*
                    _ => return Err(error),
                };
                delegate::reject_unread(Self::augment_subcommands, Some(&name), &flags)?;
                Ok(parsed)
            }

            fn update_from_arg_matches_mut(
                &mut self,
                matches: &mut ArgMatches,
            ) -> Result<(), clap::Error> {
                match (self, matches.subcommand_name()) {
                    $($((Self::$variant(inner), Some($word)) => {
                        let (_, mut flags) = matches.remove_subcommand().unwrap_or_default();
                        <$type>::update_from_arg_matches_mut(inner, &mut flags)?;
                        delegate::reject_unread(Self::augment_subcommands, Some($word), &flags)?;
                    })?)*
                    (command, Some(_)) => *command = Self::from_arg_matches_mut(matches)?,
                    (_, None) => {}
                }
                Ok(())
            }
        }
    )*};
}

/// Expands to `$name`. The type only drives the caller's repetition.
macro_rules! binding {
    ($name:ident: $type:ty) => {
        $name
    };
}

/// Applies `add` to `command`, except for the arguments, groups and subcommands in `omit`. A parser
/// that embeds a released type may use those names itself.
pub(super) fn augment(mut command: Command, add: fn(Command) -> Command, omit: &[&str]) -> Command {
    if omit.is_empty() {
        return add(command);
    }
    // clap cannot remove an argument, so the others are copied from a separate command.
    let source = add(Command::new("").next_display_order(None));
    let (omitted_groups, groups): (Vec<_>, Vec<_>) = source
        .get_groups()
        .partition(|group| omit.contains(&group.get_id().as_str()));
    let keeps = |id: &Id| {
        let mut members = omitted_groups.iter().flat_map(|group| group.get_args());
        !omit.contains(&id.as_str()) && members.all(|member| member != id)
    };
    for group in groups {
        let members = group.get_args().filter(|id| keeps(id));
        command = command.group(group.clone().arg(Resettable::<Id>::Reset).args(members));
    }
    if let Some(about) = source.get_about() {
        command = command.about(about.clone());
    }
    if let Some(usage) = source.get_overridden_usage() {
        command = command.override_usage(usage.clone());
    }
    if let Some(help) = source.get_after_help() {
        command = command.after_help(help.clone());
    }
    let subcommands = source
        .get_subcommands()
        .filter(|subcommand| !omit.contains(&subcommand.get_name()));
    command
        .args(source.get_arguments().filter(|flag| keeps(flag.get_id())))
        .subcommands(subcommands)
}

/// Fails if `unread` has an explicit value for a flag that `add` defines, on the command itself or
/// on `subcommand`. Other values belong to a parent command or to the user's own parser.
pub(super) fn reject_unread(
    add: fn(Command) -> Command,
    subcommand: Option<&str>,
    unread: &ArgMatches,
) -> Result<(), Error> {
    let command = add(Command::new(""));
    let owner = subcommand.and_then(|name| command.find_subcommand(name));
    for flag in owner.unwrap_or(&command).get_arguments() {
        let id = flag.get_id().as_str();
        if unread.try_contains_id(id).unwrap_or(false)
            && unread.value_source(id) != Some(ValueSource::DefaultValue)
        {
            let name = flag
                .get_long()
                .map_or_else(|| id.to_owned(), |long| format!("--{long}"));
            let message = format!("mvm_ci::cli cannot hold '{name}'; use mvm_ci::commands::main");
            return Err(Error::raw(ErrorKind::InvalidValue, message));
        }
    }
    Ok(())
}

pub(super) fn required<T: Clone + Send + Sync + 'static>(
    matches: &ArgMatches,
    id: &str,
) -> Result<T, Error> {
    optional(matches, id)?.ok_or_else(|| {
        let message = format!("the following required argument was not provided: {id}");
        Error::raw(ErrorKind::MissingRequiredArgument, message)
    })
}

pub(super) fn optional<T: Clone + Send + Sync + 'static>(
    matches: &ArgMatches,
    id: &str,
) -> Result<Option<T>, Error> {
    Ok(matches.get_one(id).cloned())
}

pub(super) fn many<T: Clone + Send + Sync + 'static>(
    matches: &ArgMatches,
    id: &str,
) -> Result<Vec<T>, Error> {
    Ok(matches.get_many(id).unwrap_or_default().cloned().collect())
}

pub(super) fn optional_many<T: Clone + Send + Sync + 'static>(
    matches: &ArgMatches,
    id: &str,
) -> Result<Option<Vec<T>>, Error> {
    Ok(matches.get_many(id).map(|all| all.cloned().collect()))
}

pub(super) fn nested<T: FromArgMatches>(matches: &ArgMatches, _id: &str) -> Result<T, Error> {
    T::from_arg_matches(matches)
}

/// Returns the value of another enum that has the same name on the command line.
pub(super) fn same_name<T: ValueEnum>(value: &impl ValueEnum) -> Option<T> {
    T::from_str(value.to_possible_value()?.get_name(), false).ok()
}

pub(super) fn subcommand_error(matches: &ArgMatches) -> Error {
    match matches.subcommand_name() {
        Some(name) => Error::raw(
            ErrorKind::InvalidSubcommand,
            format!("the subcommand '{name}' wasn't recognized"),
        ),
        None => Error::raw(
            ErrorKind::MissingSubcommand,
            "a subcommand is required but one was not provided",
        ),
    }
}
