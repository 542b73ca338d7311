//! Conversions between the released faults and those of `mvm-fault-core`.

/// Implements `From` in both directions for two enums with the same name, variants and fields.
///
/// The released enums cannot grow: a `match` by value may leave out their uninhabited variant.
macro_rules! same_variants {
    ($name:ident: $($variants:tt)*) => {
        same_variants! { @from $name, mvm_fault_core::$name, $($variants)* }
        same_variants! { @from mvm_fault_core::$name, $name, $($variants)* }
    };
    (@from $source:ty, $target:ty, $($variant:ident { $($field:ident),* },)*) => {
        impl From<$source> for $target {
            fn from(fault: $source) -> Self {
                type Source = $source;
                match fault {
                    $(Source::$variant { $($field),* } => {
                        Self::$variant { $($field: $field.into()),* }
                    })*
                }
            }
        }
    };
}

pub(crate) use same_variants;
