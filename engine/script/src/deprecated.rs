//! Aliases for the public items of releases 0.1.0 and 0.2.0 that have been renamed.
//!
//! Each module below is re-exported by the module of the same path, so that old imports resolve.

pub(crate) mod root {
    #[deprecated = "moved to `piccolo_resp::double`"]
    #[doc(hidden)]
    pub type Shortest = piccolo_resp::double::Shortest;

    #[deprecated = "renamed to `sha1_hex`"]
    #[doc(hidden)]
    pub fn name_of(text: &[u8]) -> String {
        crate::sha1_hex(text)
    }
}
