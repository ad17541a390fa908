#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| meridian_fuzz::Target::find("xks_request").run(input));
