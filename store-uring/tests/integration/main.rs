//! Tests of the store on the simulated disk and on a real one. They form one binary, so that shared code is compiled
//! and linked once.
mod campaign;
mod common;
mod damage;
mod full_disk;
mod golden;
mod log_copy;
mod log_files;
mod log_on_real_disk;
mod log_on_simulated_disk;
mod log_reader;
mod ordered_cut;
mod recreated;
mod several_dirs;
