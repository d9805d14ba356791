//! Aliases for the public items of releases 0.1.0 and 0.2.0 that have been renamed.
//!
//! Each module below is re-exported by the module of the same path, so that old imports resolve.

pub(crate) mod config_file {
    #[deprecated = "renamed to `setting_names`"]
    #[doc(hidden)]
    pub fn words<S: clap::Args>() -> Vec<String> {
        crate::config_file::setting_names::<S>()
    }
}

pub(crate) mod exit {
    #[deprecated = "renamed to `print_stderr`"]
    #[doc(hidden)]
    pub fn say(text: &str) {
        crate::exit::print_stderr(text);
    }
}
