//! Typed request headers, one file per request family. Each header is decoded from the ext fields. A missing or
//! malformed field causes an error that names it.
//!
//! `Option` fields may be absent, and `or` gives the default for an absent field. A blank optional string counts as
//! absent. A blank number is an error. Response headers need no types because handlers write them with
//! `Response::with`.
use crate::command::{Command, Value};
use thiserror::Error;

pub mod admin;
pub mod client;
pub mod controller;
pub mod lite;
pub mod offset;
pub mod pop;
pub mod pull;
pub mod route;
pub mod send;
pub mod topic;
pub mod transaction;

#[derive(Debug, Error, PartialEq, Eq)]
pub enum HeaderError {
    #[error("header field {0} is missing")]
    Missing(&'static str),
    #[error("header field {field} is not {want}: '{value}'")]
    Bad { field: &'static str, want: &'static str, value: String },
}

/// A header that can be read from a request.
pub trait Header<'c>: Sized {
    fn decode(cmd: &'c Command<'_>) -> Result<Self, HeaderError>;
}

/// For requests without header fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NoHeader;
impl<'c> Header<'c> for NoHeader {
    fn decode(_: &'c Command<'_>) -> Result<Self, HeaderError> {
        Ok(NoHeader)
    }
}

/// A type that can be decoded from, and encoded as, one ext field.
pub(crate) trait Field<'c>: Sized {
    fn read(key: &'static str, value: Option<&'c str>) -> Result<Self, HeaderError>;
    /// Returns the value to send, or `None` to omit the field.
    fn write(&self) -> Option<Value<'_>>;
}

impl<'c> Field<'c> for &'c str {
    fn read(key: &'static str, value: Option<&'c str>) -> Result<Self, HeaderError> {
        value.ok_or(HeaderError::Missing(key))
    }
    fn write(&self) -> Option<Value<'_>> {
        Some(Value::from(*self))
    }
}

impl<'c> Field<'c> for Option<&'c str> {
    fn read(_: &'static str, value: Option<&'c str>) -> Result<Self, HeaderError> {
        Ok(value.filter(|text| !text.trim().is_empty()))
    }
    fn write(&self) -> Option<Value<'_>> {
        self.map(Value::from)
    }
}

/// The maximum number of characters of an invalid value quoted in an error remark.
const SHOWN_CHARS: usize = 40;

#[cold]
fn bad(field: &'static str, want: &'static str, value: &str) -> HeaderError {
    HeaderError::Bad { field, want, value: value.chars().take(SHOWN_CHARS).collect() }
}

macro_rules! scalar_fields {
    ($($type:ty, $want:literal, $parse:expr;)*) => {$(
        impl<'c> Field<'c> for Option<$type> {
            #[inline]
            fn read(key: &'static str, value: Option<&'c str>) -> Result<Self, HeaderError> {
                let parse: fn(&str) -> Option<$type> = $parse;
                value.map(|text| parse(text).ok_or_else(|| bad(key, $want, text))).transpose()
            }
            fn write(&self) -> Option<Value<'_>> {
                self.map(Value::from)
            }
        }
        impl<'c> Field<'c> for $type {
            #[inline]
            fn read(key: &'static str, value: Option<&'c str>) -> Result<Self, HeaderError> {
                <Option<$type>>::read(key, value)?.ok_or(HeaderError::Missing(key))
            }
            fn write(&self) -> Option<Value<'_>> {
                Some(Value::from(*self))
            }
        }
    )*};
}

scalar_fields! {
    i32, "a 32-bit number", |text| text.parse().ok();
    i64, "a 64-bit number", |text| text.parse().ok();
    bool, "true or false", |text| Some(parse_bool(text));
}

/// Like Java's `Boolean.parseBoolean`, but "1" is also true. The C++ client writes true as "1", so the Apache broker
/// misses its batch flag and stores the batch as one unreadable message.
fn parse_bool(text: &str) -> bool {
    text == "1" || text.eq_ignore_ascii_case("true")
}

/// Declares header structs. A field is written `field: type = "key"`, or `field: type = "key" or default`. Generates
/// the struct, its [`Header`] implementation, and an `ext` method that encodes the fields for a request.
macro_rules! header {
    ($($(#[$meta:meta])* pub struct $name:ident $(<$lt:lifetime>)? {
        $($(#[$note:meta])* $field:ident: $type:ty = $key:literal $(or $default:expr)?,)*
    })*) => {$(
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub struct $name $(<$lt>)? {
            $($(#[$note])* pub $field: $type,)*
        }

        header!(@decode $name $(<$lt>)? { $($field: $type = $key $(or $default)?,)* });

        impl $(<$lt>)? $name $(<$lt>)? {
            /// The fields as ext pairs, absent ones left out.
            pub fn ext(&self) -> Vec<(&'static str, $crate::command::Value<'_>)> {
                let mut pairs = Vec::new();
                $(pairs.extend($crate::headers::Field::write(&self.$field).map(|value| ($key, value)));)*
                pairs
            }
        }
    )*};
    (@decode $name:ident <$lt:lifetime> { $($field:ident: $type:ty = $key:literal $(or $default:expr)?,)* }) => {
        impl<$lt> $crate::headers::Header<$lt> for $name<$lt> {
            fn decode(cmd: &$lt $crate::command::Command<'_>) -> Result<Self, $crate::headers::HeaderError> {
                Ok($name { $($field: header!(@read cmd, $key, $type $(, $default)?),)* })
            }
        }
    };
    (@decode $name:ident { $($field:ident: $type:ty = $key:literal $(or $default:expr)?,)* }) => {
        impl<'c> $crate::headers::Header<'c> for $name {
            fn decode(cmd: &'c $crate::command::Command<'_>) -> Result<Self, $crate::headers::HeaderError> {
                Ok($name { $($field: header!(@read cmd, $key, $type $(, $default)?),)* })
            }
        }
    };
    (@read $cmd:ident, $key:literal, $type:ty) => {
        <$type as $crate::headers::Field>::read($key, $cmd.ext.get($key))?
    };
    (@read $cmd:ident, $key:literal, $type:ty, $default:expr) => {
        <Option<$type> as $crate::headers::Field>::read($key, $cmd.ext.get($key))?.unwrap_or($default)
    };
}
pub(crate) use header;
