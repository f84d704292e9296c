//! Checks that the generated code matches `proto/*.proto`.

#[path = "common/generator.rs"]
mod generator;

use std::fs;

#[test]
fn generated_code_is_up_to_date() {
    let fresh = tempfile::tempdir().unwrap();
    generator::generate(fresh.path()).unwrap();
    for entry in fs::read_dir(fresh.path()).unwrap() {
        let name = entry.unwrap().file_name();
        let [made, kept] = [fresh.path(), &generator::folder()]
            .map(|folder| fs::read(folder.join(&name)).unwrap_or_default());
        assert!(
            made == kept,
            "proto/generated/{} is out of date: cargo run -p raftline-proto --example generate",
            name.display()
        );
    }
}
