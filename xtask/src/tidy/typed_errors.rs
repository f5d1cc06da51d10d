//! Rule: an error that leaves its module has a type, so that callers can match it and keep its causes.
//!
//! The rule checks the return types of functions with any `pub` and of trait methods. It also checks
//! all type aliases, because an alias could hide such a return type.

use proc_macro2::Ident;
use syn::visit::{self, Visit};
use syn::{GenericArgument, PathArguments, ReturnType, Signature, Type, Visibility};

use super::finding::Finding;
use super::rust_source::parse;
use super::tree::Tree;

const FOLDERS: [&str; 2] = ["crates/", "bin/"];
const MESSAGE: &str = "this error is a string: use a `thiserror` type, or an enum if the value is no error";

pub(crate) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.rust_files().filter(|(path, _)| is_product(path)) {
        let mut offenders = Offenders::default();
        match parse(path, text) {
            Ok(file) => offenders.visit_file(&file),
            Err(finding) => findings.push(finding),
        }
        findings.extend(offenders.lines.into_iter().map(|line| Finding::at(path, line, MESSAGE)));
    }
    findings
}

fn is_product(path: &str) -> bool {
    FOLDERS.iter().any(|folder| path.starts_with(folder))
        && !path.split('/').any(|part| part == "tests" || part == "tests.rs")
}

/// Finds the items that export a string as their error.
#[derive(Default)]
struct Offenders {
    lines: Vec<usize>,
}

impl Offenders {
    fn check_type(&mut self, name: &Ident, declared: &Type) {
        let mut found = StringError::default();
        found.visit_type(declared);
        if found.exists {
            self.lines.push(name.span().start().line);
        }
    }

    fn check_function(&mut self, signature: &Signature) {
        if let ReturnType::Type(_, returned) = &signature.output {
            self.check_type(&signature.ident, returned);
        }
    }
}

impl Visit<'_> for Offenders {
    fn visit_item_fn(&mut self, function: &syn::ItemFn) {
        if !matches!(function.vis, Visibility::Inherited) {
            self.check_function(&function.sig);
        }
    }

    fn visit_impl_item_fn(&mut self, method: &syn::ImplItemFn) {
        if !matches!(method.vis, Visibility::Inherited) {
            self.check_function(&method.sig);
        }
    }

    fn visit_trait_item_fn(&mut self, method: &syn::TraitItemFn) {
        self.check_function(&method.sig);
    }

    fn visit_item_type(&mut self, alias: &syn::ItemType) {
        self.check_type(&alias.ident, &alias.ty);
    }

    fn visit_impl_item_type(&mut self, alias: &syn::ImplItemType) {
        self.check_type(&alias.ident, &alias.ty);
    }
}

/// Looks for `Result<_, String>` and `Result<_, &str>` at any depth of a type.
#[derive(Default)]
struct StringError {
    exists: bool,
}

impl Visit<'_> for StringError {
    fn visit_path_segment(&mut self, segment: &syn::PathSegment) {
        if segment.ident == "Result"
            && let PathArguments::AngleBracketed(arguments) = &segment.arguments
            && let Some(GenericArgument::Type(error)) = arguments.args.get(1)
        {
            self.exists |= is_string(error);
        }
        visit::visit_path_segment(self, segment);
    }
}

fn is_string(declared: &Type) -> bool {
    match declared {
        Type::Reference(reference) => is_string(&reference.elem),
        Type::Path(named) => {
            named.path.segments.last().is_some_and(|last| last.ident == "String" || last.ident == "str")
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(path: &str, text: &str) -> Vec<usize> {
        check(&Tree::of(&[(path, text)])).iter().filter_map(|finding| finding.line).collect()
    }

    #[test]
    fn a_string_error_may_not_leave_its_module() {
        for (text, line) in [
            ("pub fn a() -> Result<(), String> {}", 1),
            ("pub(super) async fn a(\n    b: [u8; 2],\n) -> Result<\n    (A, B),\n    String,\n> {}", 1),
            ("impl A {\n    pub(crate) fn a() -> Result<Map<A, B>, &'static str> {}\n}", 2),
            ("trait A {\n    fn a() -> impl Future<Output = Result<(), String>>;\n}", 2),
            ("type A = Vec<Result<B, String>>;", 1),
            ("\n#[cfg(test)]\nmod tests;\npub fn a() -> Result<(), String> {}", 4),
        ] {
            assert_eq!(lines("crates/a/src/a.rs", text), [line], "{text}");
            assert_eq!(lines("crates/a/src/a/tests.rs", text), [] as [usize; 0]);
            assert_eq!(lines("xtask/src/a.rs", text), [] as [usize; 0]);
        }
    }

    #[test]
    fn private_functions_and_other_strings_are_allowed() {
        for text in [
            "trait A {\n    fn a();\n}\nfn b() -> Result<(), String> {}",
            "pub fn a() -> Result<Map<String, String>> {}",
            "pub fn a() -> (Result<A>, String) {}",
            "pub fn a() -> Result<String, SendError<String>> {}",
            "pub fn a(b: impl Fn() -> Result<(), String>) {}",
            "// pub fn a() -> Result<(), String> {}",
        ] {
            assert!(lines("bin/a/src/main.rs", text).is_empty(), "{text}");
        }
    }
}
