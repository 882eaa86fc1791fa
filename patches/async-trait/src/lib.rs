//! `#[async_trait]`, with implementations that rustc checks much faster.
//!
//! The published macro gives each method bounds such as `where 'life0: 'async_trait`. In a function
//! with such bounds rustc cannot use its cache of trait proofs, so it proves `Send` again for every
//! type that the future can reach. For a type of DataFusion that takes seconds per method
//! (apache/datafusion#24325).
//!
//! This crate replaces the published one (`[patch]` in the workspace manifest), also for our
//! dependencies. A trait gets the same signatures as there. An implementation states no bounds:
//! its return type implies them, and the compiler checks them against those of the trait.
//!
//! ```text
//! async fn read(&self) -> u8 { .. }
//!
//! fn read<'life0, 'async_trait>(&'life0 self)
//!     -> <Result<BoxFuture<'async_trait, u8>, &'async_trait (&'life0 (), *const Self)> as IntoIterator>::Item
//! where 'life0:, 'async_trait:,
//! { Box::pin(async move { .. }) }
//! ```
//!
//! Arguments of type `impl Trait` are not supported. Delete this crate when the first build is as
//! fast without it, which rustc's next trait solver promises.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{
    Attribute, Block, FnArg, GenericParam, Generics, ImplItem, Item, ItemImpl, ItemTrait, Lifetime,
    Pat, Receiver, ReturnType, Signature, TraitItem, Type, TypeReference, parse_quote,
};

/// Makes the `async fn` of a trait or of its implementation return boxed futures. They are `Send`,
/// unless the attribute is `#[async_trait(?Send)]`.
#[proc_macro_attribute]
pub fn async_trait(
    options: proc_macro::TokenStream,
    item: proc_macro::TokenStream,
) -> proc_macro::TokenStream {
    let is_send = options.is_empty();
    let mut item = syn::parse_macro_input!(item as Item);
    match &mut item {
        Item::Trait(definition) => expand_trait(definition, is_send),
        Item::Impl(implementation) => expand_impl(implementation, is_send),
        other => {
            let error = syn::Error::new_spanned(other, "expected a trait or an implementation");
            return error.into_compile_error().into();
        }
    }
    quote!(#item).into()
}

fn expand_trait(definition: &mut ItemTrait, is_send: bool) {
    for item in &mut definition.items {
        let TraitItem::Fn(method) = item else {
            continue;
        };
        if method.sig.asyncness.take().is_none() {
            continue;
        }
        let signature = &mut method.sig;
        let Borrowed { lifetimes, types } = name_lifetimes(signature, &definition.generics);
        let mut bounds: Vec<TokenStream> = Vec::new();
        bounds.extend(lifetimes.iter().map(|it| quote!(#it: 'async_trait)));
        bounds.extend(types.iter().map(|it| quote!(#it: 'async_trait)));
        if let Some(body) = &mut method.default {
            box_body(signature, body);
            // A default body holds `self` in a future that is sent to other threads.
            let supertraits = &definition.supertraits;
            let supertraits = quote!(#supertraits).to_string();
            let receiver = signature.receiver().filter(|_| is_send);
            for name in receiver.map_or(&[][..], auto_traits_of_self) {
                if !supertraits.split(' ').any(|word| word == *name) {
                    let name = format_ident!("{name}");
                    bounds.push(quote!(Self: ::core::marker::#name));
                }
            }
        }
        let future = boxed_future(signature, is_send);
        signature.output = parse_quote!(-> #future);
        add_bounds(signature, bounds);
        method.attrs.push(allowed_lints());
    }
}

fn expand_impl(implementation: &mut ItemImpl, is_send: bool) {
    for item in &mut implementation.items {
        let ImplItem::Fn(method) = item else {
            continue;
        };
        if method.sig.asyncness.take().is_none() {
            continue;
        }
        let signature = &mut method.sig;
        let Borrowed { lifetimes, types } = name_lifetimes(signature, &implementation.generics);
        box_body(signature, &mut method.block);
        // The projection is the future. The error type only implies the bounds.
        let future = boxed_future(signature, is_send);
        let outliving = quote!(&'async_trait (#(&#lifetimes (),)* #(*const #types,)*));
        signature.output = parse_quote! {
            -> <::core::result::Result<#future, #outliving> as ::core::iter::IntoIterator>::Item
        };
        // An empty bound makes a lifetime early-bound, as it is in the trait.
        let parameters = signature.generics.lifetimes().map(|it| &it.lifetime);
        let bounds = parameters.map(|it| quote!(#it:)).collect();
        add_bounds(signature, bounds);
        method.attrs.push(allowed_lints());
    }
}

/// The lifetimes and types that must outlive the future of a method.
struct Borrowed {
    lifetimes: Vec<Lifetime>,
    types: Vec<TokenStream>,
}

/// Declares the elided lifetimes of the arguments and `'async_trait`, in the order that
/// implementations written without the macro expect. `outer` belongs to the trait or the `impl`.
fn name_lifetimes(signature: &mut Signature, outer: &Generics) -> Borrowed {
    let mut found = ArgumentLifetimes::default();
    for argument in &mut signature.inputs {
        found.visit_fn_arg_mut(argument);
    }
    let words = quote!(#signature).to_string();
    let mut words = words.split(|it: char| !it.is_alphanumeric() && it != '_');
    let names_self = words.any(|word| word.eq_ignore_ascii_case("self"));
    let self_type = names_self.then(|| quote!(Self));
    let generics = &mut signature.generics;
    let declared = found.elided.into_iter();
    let declared = declared.map(|it| -> GenericParam { parse_quote!(#it) });
    generics.params.extend(declared);
    let used = outer.lifetimes();
    let used = used.filter(|it| found.named.contains(&it.lifetime));
    let lifetimes = generics.lifetimes().chain(used);
    let lifetimes = lifetimes.map(|it| it.lifetime.clone()).collect();
    let types = generics.type_params().map(|it| &it.ident);
    let types = types.map(|it| quote!(#it)).chain(self_type).collect();
    generics.params.push(parse_quote!('async_trait));
    Borrowed { lifetimes, types }
}

#[derive(Default)]
struct ArgumentLifetimes {
    /// The new names of lifetimes that had none.
    elided: Vec<Lifetime>,
    named: Vec<Lifetime>,
}

impl VisitMut for ArgumentLifetimes {
    fn visit_receiver_mut(&mut self, receiver: &mut Receiver) {
        self.visit_type_mut(&mut receiver.ty);
        if let (Some((_, lifetime)), Type::Reference(typed)) =
            (&mut receiver.reference, &*receiver.ty)
        {
            lifetime.clone_from(&typed.lifetime);
        }
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference.lifetime.get_or_insert_with(|| parse_quote!('_));
        visit_mut::visit_type_reference_mut(self, reference);
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            let name = format!("'life{}", self.elided.len());
            *lifetime = Lifetime::new(&name, Span::call_site());
            self.elided.push(lifetime.clone());
        } else {
            self.named.push(lifetime.clone());
        }
    }
}

/// Moves the body into a boxed future. Like that of an `async fn`, the future owns the receiver and
/// the arguments until it ends, also those that it does not use. Unused references stay outside.
fn box_body(signature: &mut Signature, body: &mut Block) {
    let mut captures = TokenStream::new();
    for (index, argument) in signature.inputs.iter_mut().enumerate() {
        match argument {
            FnArg::Receiver(Receiver { self_token, .. }) => {
                captures.extend(quote!(let _ = &#self_token;));
            }
            FnArg::Typed(argument) if matches!(*argument.ty, Type::Reference(_)) => {}
            FnArg::Typed(argument) => {
                let name = format_ident!("argument{index}", span = Span::mixed_site());
                let pattern = std::mem::replace(&mut *argument.pat, parse_quote!(#name));
                let attributes = &argument.attrs;
                if !matches!(pattern, Pat::Ident(_)) {
                    captures.extend(quote!(#(#attributes)* let #name = #name;));
                }
                captures.extend(quote!(#(#attributes)* let #pattern = #name;));
            }
        }
    }
    let output = output(signature);
    let value = format_ident!("value", span = Span::mixed_site());
    *body = parse_quote!({
        Box::pin(async move {
            // Never taken. The first `return` sets the type to which the others are coerced.
            if let ::core::option::Option::Some(#value) = ::core::option::Option::None::<#output> {
                return #value;
            }
            #captures
            let #value: #output = #body;
            #[allow(unreachable_code)]
            #value
        })
    });
}

/// Returns the auto traits that `Self` needs so that the receiver is `Send`.
fn auto_traits_of_self(receiver: &Receiver) -> &'static [&'static str] {
    match &*receiver.ty {
        Type::Reference(reference) if reference.mutability.is_none() => &["Sync"],
        Type::Path(path) if path.path.segments.iter().any(|it| it.ident == "Arc") => {
            &["Send", "Sync"]
        }
        _ => &["Send"],
    }
}

fn output(signature: &Signature) -> TokenStream {
    match &signature.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    }
}

fn boxed_future(signature: &Signature, is_send: bool) -> TokenStream {
    let output = output(signature);
    let send = is_send.then(|| quote!(+ ::core::marker::Send));
    quote!(::core::pin::Pin<Box<dyn ::core::future::Future<Output = #output> #send + 'async_trait>>)
}

fn add_bounds(signature: &mut Signature, bounds: Vec<TokenStream>) {
    let predicates = &mut signature.generics.make_where_clause().predicates;
    for bound in bounds {
        predicates.push(parse_quote!(#bound));
    }
}

/// Returns the attribute that allows the lints which the expansion causes.
fn allowed_lints() -> Attribute {
    parse_quote!(#[allow(
        mismatched_lifetime_syntaxes,
        clippy::async_yields_async,
        clippy::diverging_sub_expression,
        clippy::multiple_bound_locations,
        clippy::type_complexity
    )])
}
