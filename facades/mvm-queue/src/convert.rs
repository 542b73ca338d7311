//! Conversions between the released enums and the product's, which have more variants.

/// Defines an enum with conversions from and to the product's enum of the same name. `as` names
/// the function that converts a field in both directions. After `+` come later fields, which are
/// dropped or get their defaults.
///
/// The conversion from the product's enum panics on a later variant. None reaches it: a released
/// request has a released response, and `mvm-node` passes no later request to a user's store.
macro_rules! released_enum {
    ($(#[$meta:meta])* pub enum $name:ident {
        $($variant:ident $({
            $($(#[$field_meta:meta])* $field:ident: $type:ty $(as $convert:ident)?),* $(,)?
        } $(+ $later:ident)*)?,)*
    }) => {
        $(#[$meta])*
        pub enum $name {
            $($variant $({ $($(#[$field_meta])* $field: $type),* })?,)*
        }

        impl From<mvm_queue_core::$name> for $name {
            fn from(source: mvm_queue_core::$name) -> Self {
                match source {
                    $(mvm_queue_core::$name::$variant $({ $($field,)* $($later: _,)* })? =>
                        Self::$variant $({ $($field $(: $convert($field))?),* })?,)*
                    #[allow(unreachable_patterns, reason = "some enums only have later fields")]
                    _ => unreachable!("a later variant of {}", stringify!($name)),
                }
            }
        }

        impl From<$name> for mvm_queue_core::$name {
            fn from(source: $name) -> Self {
                match source {
                    $($name::$variant $({ $($field),* })? =>
                        Self::$variant $({
                            $($field $(: $convert($field))?,)* $($later: Default::default(),)*
                        })?,)*
                }
            }
        }
    };
}
pub(crate) use released_enum;

pub(crate) fn convert_list<S, T: From<S>>(list: Vec<S>) -> Vec<T> {
    list.into_iter().map(T::from).collect()
}
