//! Sets `cfg(full)` for `OTTLA_FULL=1`. Without it, the test runner ignores the long cluster tests.

fn main() {
    println!("cargo::rustc-check-cfg=cfg(full)");
    println!("cargo::rerun-if-env-changed=OTTLA_FULL");
    if std::env::var("OTTLA_FULL").is_ok_and(|value| value == "1") {
        println!("cargo::rustc-cfg=full");
    }
}
