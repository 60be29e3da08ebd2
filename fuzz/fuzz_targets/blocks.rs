//! Fuzzes the `blocks` decoder with arbitrary bytes. The `connect_decoders` crate defines the check.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| connect_decoders::check("blocks", input));
