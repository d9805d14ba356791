//! Compares documents with serde_json and with a tree. Tiny pieces put boundaries everywhere.

mod editing;
mod index;
mod model;
mod parsing;
mod patches;
mod path_model;
mod paths;
mod reading;
mod storage;
mod work;
