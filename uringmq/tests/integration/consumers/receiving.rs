//! gRPC clients through lost responses, crashes and restarts.
