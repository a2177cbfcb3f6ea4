#![cfg_attr(fuzzing, no_main)]
proto_fuzz::target!(lines);
