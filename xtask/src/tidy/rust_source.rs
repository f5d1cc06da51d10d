//! Parses Rust source for the rules, and lists the names that its code uses.

use proc_macro2::{Delimiter, Ident, TokenStream, TokenTree};
use syn::visit::{self, Visit};
use syn::{Attribute, Expr, File, Item, ItemUse, UseTree, Visibility};

use super::finding::Finding;

/// A path such as `tokio::spawn`, as it is written.
pub(super) struct Name {
    pub(super) segments: Vec<String>,
    pub(super) line: usize,
}

/// One name or glob of a `use` declaration.
pub(super) struct Import {
    pub(super) target: Name,
    /// The name that it defines, or `None` for a glob.
    pub(super) alias: Option<String>,
    pub(super) is_reexport: bool,
}

/// What a file refers to.
#[derive(Default)]
pub(super) struct Names {
    pub(super) imports: Vec<Import>,
    /// The paths in code. A lone lowercase name that is not called is a variable, and is left out.
    pub(super) used: Vec<Name>,
}

/// Parses the file `path`, and leaves out its tests.
pub(super) fn parse(path: &str, text: &str) -> Result<File, Finding> {
    let mut file = syn::parse_file(text).map_err(|error| {
        Finding::at(path, error.span().start().line, format!("cannot parse this: {error}"))
    })?;
    file.items.retain(|item| !is_for_tests(item));
    Ok(file)
}

fn is_for_tests(item: &Item) -> bool {
    let attributes = match item {
        Item::Const(item) => &item.attrs,
        Item::Fn(item) => &item.attrs,
        Item::Impl(item) => &item.attrs,
        Item::Mod(item) => &item.attrs,
        Item::Use(item) => &item.attrs,
        _ => return false,
    };
    has_test_condition(attributes)
}

fn has_test_condition(attributes: &[Attribute]) -> bool {
    let mut conditions = attributes.iter().filter(|attribute| attribute.path().is_ident("cfg"));
    conditions.any(|condition| condition.parse_args::<Ident>().is_ok_and(|name| name == "test"))
}

impl Names {
    pub(super) fn of(file: &File) -> Self {
        let mut names = Self::default();
        names.visit_file(file);
        names
    }

    fn add(&mut self, segments: &[&Ident], is_called: bool) {
        let is_variable =
            matches!(segments, [only] if !is_called && !only.to_string().starts_with(char::is_uppercase));
        if !is_variable && !segments.is_empty() {
            self.used.push(name(segments));
        }
    }

    fn add_imports(&mut self, prefix: &[&Ident], tree: &UseTree, is_reexport: bool) {
        let (last, alias) = match tree {
            UseTree::Path(path) => {
                return self.add_imports(&[prefix, &[&path.ident]].concat(), &path.tree, is_reexport);
            }
            UseTree::Group(group) => {
                for tree in &group.items {
                    self.add_imports(prefix, tree, is_reexport);
                }
                return;
            }
            UseTree::Name(name) => (Some(&name.ident), None),
            UseTree::Rename(rename) => (Some(&rename.ident), Some(&rename.rename)),
            UseTree::Glob(_) => (None, None),
        };

        let segments: Vec<_> =
            prefix.iter().copied().chain(last).filter(|segment| *segment != "self").collect();
        let alias = last.and(alias.or(segments.last().copied())).map(Ident::to_string);
        self.imports.push(Import { target: name(&segments), alias, is_reexport });
    }

    /// The arguments of a macro have no fixed grammar, so any names that `::` joins count as a path.
    fn add_tokens(&mut self, tokens: TokenStream) {
        let tokens: Vec<_> = tokens.into_iter().collect();
        let mut rest = tokens.as_slice();
        while let [first, after @ ..] = rest {
            rest = match (first, after) {
                (TokenTree::Group(group), _) => {
                    self.add_tokens(group.stream());
                    after
                }
                (TokenTree::Ident(first), _) => self.add_path_tokens(first, after),
                // A range is followed by an expression, and a single dot by a field or a method.
                (_, [second, after @ ..]) if is_punctuation(first, '.') && is_punctuation(second, '.') => {
                    after
                }
                (_, [TokenTree::Ident(_), after @ ..]) if is_punctuation(first, '.') => after,
                _ => after,
            };
        }
    }

    /// Adds the path that begins with `first`, and returns the tokens after it.
    fn add_path_tokens<'a>(&mut self, first: &Ident, mut rest: &'a [TokenTree]) -> &'a [TokenTree] {
        let mut segments = vec![first];
        while let [one, two, TokenTree::Ident(segment), after @ ..] = rest
            && is_punctuation(one, ':')
            && is_punctuation(two, ':')
        {
            segments.push(segment);
            rest = after;
        }

        let is_called =
            matches!(rest, [TokenTree::Group(group), ..] if group.delimiter() == Delimiter::Parenthesis);
        self.add(&segments, is_called);
        rest
    }
}

impl Visit<'_> for Names {
    fn visit_item_use(&mut self, item: &ItemUse) {
        self.add_imports(&[], &item.tree, !matches!(item.vis, Visibility::Inherited));
    }

    fn visit_impl_item_fn(&mut self, function: &syn::ImplItemFn) {
        if !has_test_condition(&function.attrs) {
            visit::visit_impl_item_fn(self, function);
        }
    }

    fn visit_path(&mut self, path: &syn::Path) {
        self.add(&segments_of(path), false);
        visit::visit_path(self, path);
    }

    fn visit_expr_call(&mut self, call: &syn::ExprCall) {
        if let Expr::Path(function) = &*call.func
            && let Some(name) = function.path.get_ident()
        {
            self.add(&[name], true);
        }
        visit::visit_expr_call(self, call);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.visit_path(&call.path);
        self.add_tokens(call.tokens.clone());
    }
}

fn segments_of(path: &syn::Path) -> Vec<&Ident> {
    path.segments.iter().map(|segment| &segment.ident).collect()
}

fn name(segments: &[&Ident]) -> Name {
    let line = segments.last().map_or(1, |last| last.span().start().line);
    Name { segments: segments.iter().map(ToString::to_string).collect(), line }
}

fn is_punctuation(token: &TokenTree, wanted: char) -> bool {
    matches!(token, TokenTree::Punct(found) if found.as_char() == wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_found_in_code_and_in_macros_but_not_in_text() {
        let code =
            "fn f(a: A) {\n// b::c\ng(a.h(), \"d::e\");\nselect! { _ = i::j(a.k()) => L { ..m::n() } } }";
        let used = Names::of(&parse("a.rs", code).unwrap()).used;

        let found: Vec<_> =
            used.iter().map(|name| format!("{} {}", name.line, name.segments.join("::"))).collect();
        assert_eq!(found, ["1 A", "3 g", "4 i::j", "4 L", "4 m::n"]);
    }

    #[test]
    fn a_syntax_error_is_a_finding() {
        assert_eq!(parse("a.rs", "fn a() {}\nlet b;").err().unwrap().line, Some(2));
    }
}
