//! Findings of linters and compilers, and the store that their producers share.
