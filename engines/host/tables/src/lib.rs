//! Samples as tables of typed values, for the pane and the command line.
