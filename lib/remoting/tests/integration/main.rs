//! Tests of connections and calls over real sockets. They form one binary, so that shared code is compiled and linked
//! once.
mod calls;
mod common;
mod frames;
mod pressure;
mod stop;
