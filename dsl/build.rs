//! Lists the pages in `pages/` for `explanation.rs`, and their codes for `code.rs`.

use std::path::PathBuf;
use std::{env, fs};

fn main() {
    println!("cargo::rerun-if-changed=pages");
    let folder = |name: &str| PathBuf::from(env::var_os(name).expect("cargo sets it"));
    let pages = fs::read_dir(folder("CARGO_MANIFEST_DIR").join("pages")).expect("the folder of the pages");
    let mut pages: Vec<PathBuf> = pages.map(|entry| entry.expect("a page").path()).collect();
    pages.retain(|page| page.extension().is_some_and(|extension| extension == "md"));
    pages.sort();
    let mut explanations = String::new();
    let mut codes = String::new();
    for page in &pages {
        let code = page.file_stem().and_then(|stem| stem.to_str()).expect("the name of a page");
        explanations += &format!("Explanation {{ code: {code:?}, text: include_str!({page:?}) }},");
        codes += &format!("/// See `kup doc {code}`.\npub const {code}: &str = {code:?};\n");
    }
    let out = folder("OUT_DIR");
    fs::write(out.join("explanations.rs"), format!("&[{explanations}]")).expect("the list of the pages");
    fs::write(out.join("codes.rs"), codes).expect("the list of the codes");
}
