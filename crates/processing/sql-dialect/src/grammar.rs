//! PostgreSQL's dialect, minus the one rule that doubles the parser's work with every level of
//! nested calls.

use datafusion::sql::sqlparser::ast::{Expr, TrimWhereField, UnaryOperator};
use datafusion::sql::sqlparser::dialect::{Dialect, PostgreSqlDialect, Precedence};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;
use std::any::TypeId;

/// The dialect for `sqlparser`.
#[derive(Debug)]
pub struct Postgres;

const INNER: PostgreSqlDialect = PostgreSqlDialect {};

/// Operators and clauses of other dialects. PostgreSQL takes these words for aliases.
const FOREIGN_WORDS: &[Keyword] = &[
    Keyword::CLUSTER,
    Keyword::CONNECT,
    Keyword::DISTRIBUTE,
    Keyword::DIV,
    Keyword::FORMAT,
    Keyword::GLOBAL,
    Keyword::MATCH,
    Keyword::MEMBER,
    Keyword::MINUS,
    Keyword::OPEN,
    Keyword::OUTPUT,
    Keyword::PIVOT,
    Keyword::REGEXP,
    Keyword::RLIKE,
    Keyword::SAMPLE,
    Keyword::SETTINGS,
    Keyword::SORT,
    Keyword::START,
    Keyword::UNPIVOT,
    Keyword::VIEW,
    Keyword::XOR,
];

macro_rules! as_postgres {
    ($($name:ident),* $(,)?) => {
        $(fn $name(&self) -> bool {
            INNER.$name()
        })*
    };
}

/// The parser would take `ISNULL` for an alias.
fn is_at_isnull(parser: &Parser<'_>) -> bool {
    matches!(&parser.peek_token_ref().token, Token::Word(word)
        if word.quote_style.is_none() && word.value.eq_ignore_ascii_case("isnull"))
}

/// Parses the arguments of `trim`. The parser lacks `trim(BOTH FROM x)`, and would drop the side of
/// `trim(LEADING x, y)`.
fn parse_trim(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    let sides = [
        (Keyword::BOTH, TrimWhereField::Both),
        (Keyword::LEADING, TrimWhereField::Leading),
        (Keyword::TRAILING, TrimWhereField::Trailing),
    ];
    let side = (sides.into_iter()).find(|(word, _)| parser.parse_keyword(*word));
    let is_text_first = parser.parse_keyword(Keyword::FROM);
    let mut expr = Box::new(parser.parse_expr()?);
    let mut trim_what = None;
    if !is_text_first && parser.parse_keyword(Keyword::FROM) {
        trim_what = Some(std::mem::replace(&mut expr, parser.parse_expr()?.into()));
    } else if parser.consume_token(&Token::Comma) {
        trim_what = Some(parser.parse_expr()?.into());
    }
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Trim {
        expr,
        trim_where: side.map(|(_, side)| side),
        trim_what,
        trim_characters: None,
    })
}

impl Dialect for Postgres {
    fn dialect(&self) -> TypeId {
        INNER.dialect()
    }

    /// PostgreSQL allows an expression as the name of an argument, so the parser reads every
    /// argument twice, and those in `f(f(f(1)))` eight times. The functions of this engine need
    /// only plain names, which the parser reads once.
    fn supports_named_fn_args_with_expr_name(&self) -> bool {
        false
    }

    /// The parser would read `-2 ^ 2` as `-(2 ^ 2)`.
    fn parse_prefix(&self, parser: &mut Parser<'_>) -> Option<Result<Expr, ParserError>> {
        if parser.parse_keyword_with_tokens(Keyword::TRIM, &[Token::LParen]) {
            return Some(parse_trim(parser));
        }
        parser.consume_token(&Token::Minus).then(|| {
            let expr = Box::new(parser.parse_subexpr(self.prec_value(Precedence::Caret))?);
            let op = UnaryOperator::Minus;
            Ok(Expr::UnaryOp { op, expr })
        })
    }

    /// The parser would read `a IS DISTINCT FROM b AND c` as `a IS DISTINCT FROM (b AND c)`.
    fn parse_infix(
        &self,
        parser: &mut Parser<'_>,
        left: &Expr,
        precedence: u8,
    ) -> Option<Result<Expr, ParserError>> {
        use Keyword::{DISTINCT, FROM, IS, NOT};
        if is_at_isnull(parser) {
            parser.advance_token();
            return Some(Ok(Expr::IsNull(Box::new(left.clone()))));
        }
        let comparison = if parser.parse_keywords(&[IS, DISTINCT, FROM]) {
            Expr::IsDistinctFrom
        } else if parser.parse_keywords(&[IS, NOT, DISTINCT, FROM]) {
            Expr::IsNotDistinctFrom
        } else {
            return None;
        };
        Some(
            parser
                .parse_subexpr(precedence)
                .map(|right| comparison(Box::new(left.clone()), Box::new(right))),
        )
    }

    /// Allows `SELECT * EXCLUDE (a, b)`, as in DuckDB.
    fn supports_select_wildcard_exclude(&self) -> bool {
        true
    }

    fn identifier_quote_style(&self, identifier: &str) -> Option<char> {
        INNER.identifier_quote_style(identifier)
    }

    fn is_delimited_identifier_start(&self, character: char) -> bool {
        INNER.is_delimited_identifier_start(character)
    }

    fn is_identifier_start(&self, character: char) -> bool {
        INNER.is_identifier_start(character)
    }

    fn is_identifier_part(&self, character: char) -> bool {
        INNER.is_identifier_part(character)
    }

    fn is_reserved_for_identifier(&self, keyword: Keyword) -> bool {
        INNER.is_reserved_for_identifier(keyword)
    }

    fn is_custom_operator_part(&self, character: char) -> bool {
        INNER.is_custom_operator_part(character)
    }

    fn get_next_precedence(&self, parser: &Parser<'_>) -> Option<Result<u8, ParserError>> {
        if is_at_isnull(parser) {
            return Some(Ok(self.prec_value(Precedence::Is)));
        }
        match &parser.peek_token_ref().token {
            Token::Word(word) if FOREIGN_WORDS.contains(&word.keyword) => {
                Some(Ok(self.prec_unknown()))
            }
            _ => INNER.get_next_precedence(parser),
        }
    }

    fn is_column_alias(&self, keyword: &Keyword, parser: &mut Parser<'_>) -> bool {
        FOREIGN_WORDS.contains(keyword) || INNER.is_column_alias(keyword, parser)
    }

    fn is_table_alias(&self, keyword: &Keyword, parser: &mut Parser<'_>) -> bool {
        FOREIGN_WORDS.contains(keyword) || INNER.is_table_alias(keyword, parser)
    }

    fn prec_value(&self, precedence: Precedence) -> u8 {
        INNER.prec_value(precedence)
    }

    as_postgres!(
        supports_unicode_string_literal,
        supports_filter_during_aggregation,
        supports_group_by_expr,
        allow_extract_custom,
        allow_extract_single_quotes,
        supports_create_index_with_clause,
        supports_explain_with_utility_options,
        supports_listen_notify,
        supports_factorial_operator,
        supports_bitwise_shift_operators,
        supports_comment_on,
        supports_load_extension,
        supports_named_fn_args_with_colon_operator,
        supports_empty_projections,
        supports_nested_comments,
        supports_string_escape_constant,
        supports_numeric_literal_underscores,
        supports_array_typedef_with_brackets,
        supports_geometric_types,
        supports_set_names,
        supports_alter_column_type_using,
        supports_notnull_operator,
        supports_interval_options,
        supports_insert_table_alias,
        supports_create_table_like_parenthesized,
        supports_select_wildcard_with_alias,
        supports_comma_separated_trim,
        supports_xml_expressions,
        supports_comment_optimizer_hint,
    );
}
