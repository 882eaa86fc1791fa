//! Chooses a signature for the types of a call, and a common type for several values. Both follow
//! the chapter "Type Conversion" of PostgreSQL's manual.

use super::{Kind, Parameter, REFUSED, Signature, signatures};
use crate::statement::unsupported;
use crate::types::{Category, Type};
use crate::{Error, SqlState};
use std::iter::zip;

/// Most signatures that an error suggests.
const SUGGESTIONS_MAX: usize = 3;
/// Operators that would change their meaning if a text could stand for JSON.
const WITHOUT_ARGUMENT_CASTS: [&str; 8] = ["=", "<>", "<", "<=", ">", ">=", "-", "||"];

/// The place of a cast. Each allows the casts of those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Context {
    /// PostgreSQL's implicit casts.
    Standard,
    Implicit,
    Argument,
    Assignment,
    Explicit,
}

/// A signature with the types that it has in one call.
pub(crate) struct Resolved<'a> {
    pub(crate) signature: &'a Signature,
    /// The type to which each argument is converted.
    pub(crate) parameters: Vec<Type>,
    /// `None` if only the implementation knows the type.
    pub(crate) result: Option<Type>,
}

pub(crate) fn can_cast(from: &Type, to: &Type, context: Context) -> bool {
    match (from, to) {
        _ if from == to => true,
        (Type::Unknown, _) => true,
        (Type::Array(from), Type::Array(to)) if from.element().is_some() => {
            can_cast(
                from,
                to.element().map_or(&to.clone().array(), |_| to),
                context,
            ) && (to.element().is_some() || context == Context::Explicit)
        }
        (Type::Array(from), Type::Array(to)) => can_cast(from, to, context),
        (Type::Struct(from), Type::Struct(to)) => {
            let is_alike = |(from, to): (&_, &_)| is_same_member(from, to);
            from.len() == to.len() && zip(from, to).all(is_alike)
        }
        (Type::Map(from), Type::Map(to)) => {
            let parts = |entries| match Type::of(entries) {
                Type::Struct(parts) => Vec::from_iter(parts.iter().map(|part| Type::of(part))),
                _ => Vec::new(),
            };
            zip(parts(from), parts(to))
                .all(|(from, to)| from == to || (from.is_integer() && to == Type::BigInt))
        }
        (_, Type::Jsonb) if from.is_document() => context >= Context::Implicit,
        (Type::Array(_) | Type::Struct(_) | Type::Map(_), Type::Json | Type::Jsonb) => {
            context >= Context::Argument
        }
        (Type::Array(_) | Type::Struct(_) | Type::Map(_), Type::Text) => {
            context >= Context::Assignment
        }
        (_, Type::Array(_)) => {
            context == Context::Explicit && from.category() == Category::String && !to.is_document()
        }
        _ => is_listed_cast(from, to, context),
    }
}

/// Returns the type to which the values of `CASE`, `UNION` and the like are converted. `place`
/// names that construct in the error.
pub(crate) fn common_type<'a>(
    types: impl IntoIterator<Item = &'a Type>,
    place: &str,
) -> Result<Type, Error> {
    let mut known = types.into_iter().filter(|kind| **kind != Type::Unknown);
    let first = known.next().unwrap_or(&Type::Text);
    let common = known.try_fold(first, |common, other| {
        common_of(common, other, Context::Argument).ok_or_else(|| {
            let state = if common.category() == other.category() {
                SqlState::CannotCoerce
            } else {
                SqlState::DatatypeMismatch
            };
            state.error(format!(
                "{place} types {common} and {other} cannot be matched; cast one of the values"
            ))
        })
    });
    common.cloned()
}

/// Chooses among the signatures of one name.
pub(crate) fn resolve<'a>(
    name: &str,
    overloads: &[&'a Signature],
    arguments: &[Type],
) -> Result<Resolved<'a>, Error> {
    let is_operator = overloads.iter().all(|one| one.kind == Kind::Operator);
    let arguments = &as_announced(arguments, is_operator);
    let call = || describe(name, is_operator, arguments.iter().map(Type::to_string));
    let fitting = Vec::from_iter(
        overloads
            .iter()
            .copied()
            .filter(|it| it.takes(arguments.len())),
    );
    let resolved = match exact(&fitting, arguments, is_operator) {
        Some(resolved) => resolved,
        None => {
            let standard = fitting.iter().copied().filter(|one| !one.is_ours);
            let mut found = best(standard, arguments, Context::Standard);
            if found.len() != 1 {
                found = extended(name, &fitting, arguments, found);
            }
            if found.len() > 1 {
                return Err(SqlState::AmbiguousFunction.error(format!(
                    "{} is not unique; cast its literals or parameters to the type that you mean",
                    call()
                )));
            }
            let missing = || undefined(name, &call(), overloads, arguments);
            found.pop().ok_or_else(missing)?
        }
    };
    if resolved.signature.implementation == REFUSED {
        let instead = crate::foreign::our_form("refused", name);
        return Err(unsupported(
            &call(),
            instead.unwrap_or("cast its arguments"),
        ));
    }
    let mut parameters = zip(0.., &resolved.parameters);
    if parameters.any(|(at, kind)| {
        *kind == Type::Unknown && *resolved.signature.parameter(at) != Parameter::Any
    }) {
        return Err(SqlState::DatatypeMismatch.error(format!(
            "{} has no type for its result; cast its literals or parameters",
            call()
        )));
    }
    Ok(resolved)
}

fn is_same_member(one: &arrow::datatypes::FieldRef, other: &arrow::datatypes::FieldRef) -> bool {
    one.name() == other.name() && can_cast(&Type::of(one), &Type::of(other), Context::Standard) && {
        let layouts = [one.data_type(), other.data_type()];
        layouts[0].equals_datatype(layouts[1]) || layouts.iter().all(|it| it.is_integer())
    }
}

fn is_listed_cast(from: &Type, to: &Type, context: Context) -> bool {
    let names = [
        ("implicit", Context::Standard),
        ("argument", Context::Argument),
        ("assignment", Context::Assignment),
        ("explicit", Context::Explicit),
    ];
    let allowed = names.into_iter().filter(|(_, least)| context >= *least);
    allowed.flat_map(|(name, _)| signatures(name)).any(|cast| {
        cast.parameters[0].as_type() == Some(from)
            && cast.result.as_type() == Some(to)
            && (!cast.is_ours || context > Context::Standard)
    })
}

/// Returns the one of two types to which the other is converted.
fn common_of<'a>(one: &'a Type, other: &'a Type, context: Context) -> Option<&'a Type> {
    let converts = |from: &Type, to: &Type| {
        if context == Context::Standard {
            return can_cast(from, to, context) && from.category() == to.category();
        }
        let widest = if to.innermost().is_text() && *from.innermost() != Type::Uuid {
            context
        } else {
            Context::Implicit
        };
        can_cast(from, to, widest) && (*from != Type::Time || *to != Type::Interval)
    };
    if converts(other, one) {
        Some(one)
    } else if converts(one, other) {
        Some(other)
    } else {
        let is_text = |kind: &Type| kind.category() == Category::String;
        (is_text(one) && is_text(other)).then_some(&Type::Text)
    }
}

/// Clients get a struct as `jsonb`, so it takes that type's operators beside a plain value.
fn as_announced(arguments: &[Type], is_operator: bool) -> Vec<Type> {
    let is_record = |kind: &Type| matches!(kind, Type::Struct(_) | Type::Map(_));
    let is_json = |kind: &Type| *kind == Type::Unknown || kind.is_json() || kind.is_text();
    match arguments {
        [left, right] if is_operator && left.is_document() && is_json(right) => {
            vec![Type::Jsonb, right.clone()]
        }
        [left, right] if is_operator && is_record(left) && !right.is_document() => {
            vec![Type::Jsonb, right.clone()]
        }
        [left, right] if is_operator && is_record(right) && !left.is_document() => {
            vec![left.clone(), Type::Jsonb]
        }
        _ => arguments.to_vec(),
    }
}

/// Finds the signature with exactly these types. An unknown operand has the type of the other one.
fn exact<'a>(
    fitting: &[&'a Signature],
    arguments: &[Type],
    is_operator: bool,
) -> Option<Resolved<'a>> {
    let assumed = match arguments {
        [Type::Unknown, known] | [known, Type::Unknown] if is_operator => {
            &[known.clone(), known.clone()]
        }
        _ => arguments,
    };
    let found = fitting
        .iter()
        .find(|one| zip(0.., assumed).all(|(at, kind)| one.parameter(at).as_type() == Some(kind)));
    instantiate(found?, assumed, Context::Standard)
}

/// Chooses among all signatures and with our own casts, after PostgreSQL's rules have found none or
/// several. Our casts make JSON's two types equally good, so the first of the table wins then.
fn extended<'a>(
    name: &str,
    fitting: &[&'a Signature],
    arguments: &[Type],
    standard: Vec<Resolved<'a>>,
) -> Vec<Resolved<'a>> {
    if !standard.is_empty() {
        let found = best(fitting.iter().copied(), arguments, Context::Standard);
        return if found.len() == 1 { found } else { standard };
    }
    let mut found = best(fitting.iter().copied(), arguments, Context::Implicit);
    if found.is_empty() && !WITHOUT_ARGUMENT_CASTS.contains(&name) {
        found = best(fitting.iter().copied(), arguments, Context::Argument);
    }
    found.truncate(1);
    found
}

/// Returns the best signatures that take the arguments. Several are equally good.
fn best<'a>(
    candidates: impl Iterator<Item = &'a Signature>,
    arguments: &[Type],
    context: Context,
) -> Vec<Resolved<'a>> {
    let mut found = Vec::from_iter(candidates.filter_map(|it| instantiate(it, arguments, context)));
    let is_exact = |parameter: &Parameter, kind: &Type| parameter.as_type() == Some(kind);
    keep_most(&mut found, arguments, &is_exact);
    keep_most(&mut found, arguments, &|parameter, kind| {
        is_exact(parameter, kind)
            || (parameter.is_preferred() && parameter.category() == kind.category())
    });
    if found.len() > 1 && arguments.contains(&Type::Unknown) {
        keep_best_categories(&mut found, arguments);
    }
    let mut known = arguments.iter().filter(|kind| **kind != Type::Unknown);
    if found.len() > 1
        && let Some(first) = known.next()
        && known.all(|other| other == first)
    {
        let assumed = vec![first.clone(); arguments.len()];
        let fits = |one: &Resolved<'_>| instantiate(one.signature, &assumed, context).is_some();
        if found.iter().filter(|one| fits(one)).count() == 1 {
            found.retain(fits);
        }
    }
    found
}

/// Keeps the signatures with the most arguments for which `counts` holds.
fn keep_most(
    found: &mut Vec<Resolved<'_>>,
    arguments: &[Type],
    counts: &dyn Fn(&Parameter, &Type) -> bool,
) {
    let score = |one: &Resolved<'_>| {
        let all = zip(0.., arguments);
        all.filter(|(at, kind)| counts(one.signature.parameter(*at), kind))
            .count()
    };
    let most = found.iter().map(score).max();
    found.retain(|one| Some(score(one)) == most);
}

/// An unknown argument is a string if any signature takes one. Otherwise all signatures must agree
/// on its category. A preferred type of that category wins.
fn keep_best_categories(found: &mut Vec<Resolved<'_>>, arguments: &[Type]) {
    let mut wanted = Vec::new();
    for (at, _) in zip(0.., arguments).filter(|(_, kind)| **kind == Type::Unknown) {
        let parameters = || found.iter().map(|one| one.signature.parameter(at));
        let first = found[0].signature.parameter(at).category();
        let category = if parameters().any(|one| one.category() == Category::String) {
            Category::String
        } else if parameters().all(|one| one.category() == first) {
            first
        } else {
            return;
        };
        let has_preferred = parameters().any(|it| it.category() == category && it.is_preferred());
        wanted.push((at, category, has_preferred));
    }
    let fits = |one: &Resolved<'_>| {
        wanted.iter().all(|(at, category, has_preferred)| {
            let parameter = one.signature.parameter(*at);
            parameter.category() == *category && (parameter.is_preferred() || !has_preferred)
        })
    };
    if found.iter().any(fits) {
        found.retain(fits);
    }
}

/// Gives the pseudo-types of a signature their types, or returns `None` if the arguments do not fit.
fn instantiate<'a>(
    signature: &'a Signature,
    arguments: &[Type],
    context: Context,
) -> Option<Resolved<'a>> {
    use Parameter as P;
    let mut element: Option<&Type> = None;
    let mut compatible: Option<&Type> = None;
    for (at, kind) in arguments.iter().enumerate() {
        let parameter = signature.parameter(at);
        let own = match (parameter, kind) {
            (P::Of(wanted), _) if !can_cast(kind, wanted, context) => return None,
            (P::Struct | P::Map, Type::Unknown) => return None,
            (P::Of(_) | P::Any, _) | (_, Type::Unknown) => continue,
            (P::Array | P::CompatibleArray, _) => kind.element()?,
            (P::NonArray, Type::Array(_)) => return None,
            (P::Struct, Type::Struct(_)) | (P::Map, Type::Map(_)) => kind,
            (P::Struct | P::Map, _) => return None,
            (P::Element | P::NonArray | P::Compatible, _) => kind,
        };
        if matches!(parameter, P::Compatible | P::CompatibleArray) {
            compatible = Some(common_of(compatible.unwrap_or(own), own, context)?);
        } else if *parameter == P::Struct {
            element = Some(common_of(element.unwrap_or(own), own, Context::Standard)?);
        } else if *element.get_or_insert(own) != own {
            return None;
        }
    }
    let compatible = compatible.filter(|kind| **kind != Type::Unknown);
    let compatible = compatible.unwrap_or(&Type::Text);
    let concrete = |parameter: &Parameter| match parameter {
        P::Of(kind) => Some(kind.clone()),
        P::Any => None,
        P::Element | P::NonArray | P::Struct | P::Map => element.cloned(),
        P::Array => element.cloned().map(Type::array),
        P::Compatible => Some(compatible.clone()),
        P::CompatibleArray => Some(compatible.clone().array()),
    };
    let parameters = zip(0.., arguments)
        .map(|(at, kind)| concrete(signature.parameter(at)).unwrap_or_else(|| kind.clone()));
    Some(Resolved {
        signature,
        parameters: parameters.collect(),
        result: concrete(&signature.result),
    })
}

fn describe(name: &str, is_operator: bool, types: impl Iterator<Item = String>) -> String {
    match &Vec::from_iter(types)[..] {
        [left, right] if is_operator => format!("{left} {name} {right}"),
        [only] if is_operator => format!("{name} {only}"),
        all => format!("{name}({})", all.join(", ")),
    }
}

/// Returns the error for a call without a signature, which names the nearest ones.
fn undefined(name: &str, call: &str, overloads: &[&Signature], arguments: &[Type]) -> Error {
    if overloads.is_empty() {
        let instead = crate::foreign::our_form("operator", name);
        let instead = instead.unwrap_or("SHOW FUNCTIONS lists the operators");
        return SqlState::UndefinedFunction.error(format!("there is no {call}; {instead}"));
    }
    if overloads
        .iter()
        .all(|one| one.parameters == [Parameter::Compatible])
        && let Err(error) = common_type(arguments, &overloads[0].name.to_uppercase())
    {
        return error;
    }
    let distance = |one: &&Signature| {
        let pairs = zip(&one.parameters, arguments);
        let exact = pairs
            .clone()
            .filter(|(it, kind)| it.as_type() == Some(kind));
        let distant = pairs.filter(|(it, kind)| it.category() != kind.category());
        let missing = one.parameters.len().abs_diff(arguments.len());
        let closeness = std::cmp::Reverse(exact.count());
        let is_captured = |it: &Parameter| matches!(it.as_type(), Some(Type::Captured(_)));
        let is_rare = one.parameters.iter().any(is_captured);
        (missing, closeness, is_rare, distant.count(), one.is_ours)
    };
    let mut nearest = overloads.to_vec();
    nearest.retain(|one| one.implementation != REFUSED);
    nearest.sort_by_key(distance);
    let nearest = nearest.iter().take(SUGGESTIONS_MAX).map(|one| {
        let types = one.parameters.iter().map(Parameter::to_string);
        describe(&one.name, one.kind == Kind::Operator, types)
    });
    let nearest = Vec::from_iter(nearest).join(" and ");
    let hint = if arguments.iter().any(Type::is_json) {
        "JSON is no text, and its strings have quotes: read one with ->> or (value #>> '{}'), or a number with ::numeric"
    } else if arguments.iter().any(Type::is_text) {
        "cast the text, as in (_value->>'amount')::numeric, or the other value, as in id::text"
    } else {
        "cast the arguments"
    };
    SqlState::UndefinedFunction.error(format!("there is no {call}; there is {nearest}; {hint}"))
}
