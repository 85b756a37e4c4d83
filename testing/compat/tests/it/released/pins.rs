//! Macros that compile only while an item has the given shape. A trailing `..` allows more fields or variants: the type
//! was released as `#[non_exhaustive]`, or with private fields.

use std::marker::PhantomData;

/// Returns a value whose type does not coerce to any other.
pub(crate) fn type_of<T>(_: &T) -> PhantomData<T> {
    PhantomData
}

macro_rules! fields {
    ($type:ty { $($field:tt: $field_type:ty),* } $($rest:tt)?) => {
        const _: fn(&$type) = |value| {
            type Pinned = $type;
            #[allow(clippy::unneeded_wildcard_pattern, reason = "only some types take `..`")]
            let Pinned { $($field: _,)* $($rest)? } = value;
            $(let _: std::marker::PhantomData<$field_type> = $crate::released::pins::type_of(&value.$field);)*
        };
    };
}

macro_rules! variants {
    ($type:ty { $($variant:ident { $($field:tt: $field_type:ty),* } $(..$($more:lifetime)?)?),* } $($rest:tt)?) => {
        const _: fn(&$type) = |value| {
            type Pinned = $type;
            $($(if let Pinned::$variant { $field: field, .. } = value {
                let _: std::marker::PhantomData<$field_type> = $crate::released::pins::type_of(field);
            })*)*
            match [value] {
                $([Pinned::$variant { $($field: _,)* $(..$($more)?)? }] => {})*
                $([$rest] => {})?
            }
        };
    };
}

/// Calls each function with arguments of the released types. Square brackets hold its type parameters, and
/// `.await: Send` is a bound on its future.
macro_rules! functions {
    (<$type:ty> $(
        $name:ident $([$($generics:tt)*])? ($($argument:ident: $argument_type:ty),*)
        $(.$wait:tt $(: $bound:ident)?)? -> $result:ty;
    )+) => {
        const _: () = {
            $(async fn $name<$($($generics)*)?>($($argument: $argument_type),*) {
                let call = <$type>::$name($($argument),*);
                $($(let _: &dyn $bound = &call;)?)?
                let _: $result = call$(.$wait)?;
            })+
        };
    };
    ($module:path => $name:ident $([$($generics:tt)*])? ($($argument:ident: $argument_type:ty),*) -> $result:ty;) => {
        const _: () = {
            use $module as module;
            fn $name<$($($generics)*)?>($($argument: $argument_type),*) {
                let _: $result = module::$name($($argument),*);
            }
        };
    };
}

macro_rules! constant {
    ($path:expr => $type:ty) => {
        const _: $type = $path;
    };
}

macro_rules! implement {
    ([$($bounds:tt)*] for $($type:ty),+) => {
        const _: () = {
            const fn implements<T: $($bounds)*>() {}
            $(implements::<$type>();)+
        };
    };
}

macro_rules! exported {
    ($($path:tt)+) => {
        const _: () = {
            #[expect(unused_imports, reason = "the import is the test")]
            use $($path)+;
        };
    };
}
