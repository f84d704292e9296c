//! The request and response types of [`Admin`](crate::Admin). Later versions add fields, so build values from `default()`.

/// Defines public structs that mirror fields of a protobuf message, with a conversion from that message.
macro_rules! received {
    ($($(#[$doc:meta])* $name:ident = $message:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)+ })+) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        #[cfg_attr(feature = "serde", derive(serde::Serialize))]
        #[non_exhaustive]
        pub struct $name {
            $($(#[$field_doc])* pub $field: $type,)+
        }

        setters!($name { $($field: $type),+ });

        impl crate::wire::Convert<$name> for raftline_proto::api::$message {
            fn convert(self) -> $name {
                $name { $($field: self.$field.convert(),)+ }
            }
        }
    )+};
}

/// Defines public structs that mirror fields of a protobuf message, with conversions both from and to that message.
macro_rules! exchanged {
    ($($(#[$doc:meta])* $name:ident = $message:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)+ })+) => {$(
        received! { $(#[$doc])* $name = $message { $($(#[$field_doc])* $field: $type,)+ } }

        impl crate::wire::Convert<raftline_proto::api::$message> for $name {
            fn convert(self) -> raftline_proto::api::$message {
                raftline_proto::api::$message { $($field: self.$field.convert(),)+ }
            }
        }
    )+};
}

mod access;
mod cluster;
mod groups;
mod node;
mod schemas;
mod shares;
mod transactions;

pub use {access::*, cluster::*, groups::*, node::*, schemas::*, shares::*, transactions::*};
