//! What a lone broker keeps over a restart.
