//! One wrong file, setting, address or disk must not cost a group a message.
mod derived;
mod elections;
mod history;
mod identity;
mod records;
mod settings;
mod tables;
