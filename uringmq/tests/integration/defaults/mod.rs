//! Whoever sets nothing loses nothing, leaks nothing and gets no wrong result; what is written down still holds.
mod acknowledged;
mod closed;
mod delivery;
mod transactions;
