//! Turns an unpacked OCI image into the root file system of a microVM.
