//! Scripts and function libraries.

pub(crate) mod code_exchange;
pub(crate) mod dispatch;
pub(crate) mod functions;
pub(crate) mod kill;
pub(crate) mod leader;
pub(crate) mod libraries;
pub(crate) mod library_lease;
pub(crate) mod texts;
