//! One wrong file, setting, address or disk must not cost a group a message.
mod derived;
mod directories;
mod elections;
mod history;
mod identity;
mod pops;
mod records;
mod settings;
mod stops;
mod tables;
mod two_masters;
mod users;
