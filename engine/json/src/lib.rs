//! JSON documents as compact text in pieces, and the paths and patches that read and edit them.
