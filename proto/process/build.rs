//! Adds `src/nss.c` to programs that are linked statically with glibc.
use std::{env, error::Error};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=src/nss.c");
    let features = env::var("CARGO_CFG_TARGET_FEATURE").unwrap_or_default();
    if features.split(',').any(|feature| feature == "crt-static")
        && env::var("CARGO_CFG_TARGET_ENV")? == "gnu"
    {
        // Nothing refers to the file's constructor, so the linker would otherwise omit it.
        cc::Build::new().file("src/nss.c").link_lib_modifier("+whole-archive").try_compile("nss_lookups")?;
    }
    Ok(())
}
