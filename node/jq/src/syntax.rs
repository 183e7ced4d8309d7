//! Parses a program by the grammar of jq. The library's lacks `.5` and `?//`, and gives `//` and `%` another precedence.

use jaq_core::{
    load::{
        self, Lexer, Parser,
        lex::{StrPart, Tok, Token},
        parse::{BinaryOp, Pattern, Term},
    },
    ops::Math,
    path::Part,
};

pub(crate) type Code<'s> = Term<&'s str>;
type Tokens<'s> = Vec<Token<&'s str>>;

const ALTERNATIVE: &str = "?//";

/// Call [`regrouped`] on each term of the result.
pub(crate) fn parse(text: &str) -> Result<Code<'_>, load::Error<&str>> {
    let tokens = adapted(text, Lexer::new(text).lex().map_err(load::Error::Lex)?);
    if tokens.is_empty() {
        return Ok(Term::Id);
    }
    Parser::new(&tokens).parse(Parser::term).map_err(|errors| {
        let errors = errors.into_iter();
        let errors = errors.map(|(expected, found)| (expected, Token::opt_as_str(found, text)));
        load::Error::Parse(errors.collect())
    })
}

/// In jq, `a = b // c` is `(a = b) // c`, and `a * b % c` is `(a * b) % c`.
pub(crate) fn regrouped(term: Code<'_>) -> Code<'_> {
    use BinaryOp::{Alt, Assign, Math as Arithmetic, Update, UpdateAlt, UpdateMath};
    let Term::BinOp(left, operator, right) = term else {
        return term;
    };
    match (*left, &operator, *right) {
        (left, Assign | Update | UpdateMath(_) | UpdateAlt, right) => {
            match (left, regrouped(right)) {
                (Term::BinOp(a, Alt, b), right) => {
                    binary(*a, Alt, regrouped(binary(*b, operator, right)))
                }
                (left, Term::BinOp(a, Alt, b)) => {
                    binary(regrouped(binary(left, operator, *a)), Alt, *b)
                }
                (left, right) => binary(left, operator, right),
            }
        }
        (
            left,
            Arithmetic(Math::Mul | Math::Div),
            Term::BinOp(a, rem @ Arithmetic(Math::Rem), b),
        ) => binary(regrouped(binary(left, operator, *a)), rem, *b),
        (left, _, right) => binary(left, operator, right),
    }
}

/// The patterns of `P ?// Q`, which [`parse`] turns into `{(?//): P, (?//): Q}`.
pub(crate) fn alternatives<'s>(pattern: &Pattern<&'s str>) -> Option<Vec<Pattern<&'s str>>> {
    match pattern {
        Pattern::Obj(entries) if matches!(entries[0].0, Term::Call(ALTERNATIVE, _)) => {
            Some(entries.iter().map(|(_, one)| one.clone()).collect())
        }
        _ => None,
    }
}

pub(crate) fn binary<'s>(left: Code<'s>, operator: BinaryOp<&'s str>, right: Code<'s>) -> Code<'s> {
    Term::BinOp(Box::new(left), operator, Box::new(right))
}

pub(crate) fn piped<'s>(left: Code<'s>, right: Code<'s>) -> Code<'s> {
    binary(left, BinaryOp::Pipe(None), right)
}

pub(crate) fn call<'s, const N: usize>(name: &'s str, arguments: [Code<'s>; N]) -> Code<'s> {
    Term::Call(name, arguments.into())
}

/// The text of a key that has no interpolation or escape.
pub(crate) fn constant_key<'s>(key: &Code<'s>) -> Option<&'s str> {
    match key {
        Term::Str(None, parts) => match parts[..] {
            [StrPart::Str(name)] => Some(name),
            _ => None,
        },
        _ => None,
    }
}

/// The `NAME` of a path that begins with `.NAME`, and the number of steps after it.
pub(crate) fn first_field<'s>(term: &Code<'s>) -> Option<(&'s str, usize)> {
    let Term::Path(of, path) = term else {
        return None;
    };
    match (&**of, &path.0[..]) {
        (Term::Id, [(Part::Index(key), _), rest @ ..]) => Some((constant_key(key)?, rest.len())),
        _ => None,
    }
}

fn adapted<'s>(text: &'s str, tokens: Tokens<'s>) -> Tokens<'s> {
    let mut out: Tokens<'s> = Vec::with_capacity(tokens.len());
    for token in tokens {
        // The text of both tokens, if nothing is between them.
        let joined = out
            .last()
            .filter(|last| matches!(last.0, "." | "?"))
            .and_then(|last| {
                let (first, second) = (load::span(text, last.0), load::span(text, token.0));
                (first.end == second.start).then(|| &text[first.start..second.end])
            });
        let token = match (joined, &token.1) {
            (Some(number), Tok::Num) if number.starts_with('.') => {
                out.pop();
                Token(number, Tok::Num)
            }
            (Some(joined @ ALTERNATIVE), _) if follows_pattern(&out) => {
                out.pop();
                Token(joined, Tok::Word)
            }
            _ => nested(text, token),
        };
        out.push(token);
        merge_alternatives(&mut out);
    }
    out
}

fn nested<'s>(text: &'s str, Token(source, token): Token<&'s str>) -> Token<&'s str> {
    let token = match token {
        Tok::Block(tokens) => {
            let mut tokens = adapted(text, tokens);
            // The parser drops parentheses, so `. |` keeps `regrouped` out of them.
            if source.starts_with('(') && tokens.iter().any(|one| matches!(one.0, "//" | "%")) {
                tokens.splice(..0, [symbol("."), symbol("|")]);
            }
            Tok::Block(tokens)
        }
        Tok::Str(parts) => {
            let parts = parts.into_iter().map(|part| match part {
                StrPart::Term(term) => StrPart::Term(nested(text, term)),
                other => other,
            });
            Tok::Str(parts.collect())
        }
        other => other,
    };
    Token(source, token)
}

/// Whether the tokens are `as PATTERN ?`.
fn follows_pattern(tokens: &Tokens<'_>) -> bool {
    matches!(tokens[..], [.., Token("as", _), _, Token("?", _)])
}

/// Makes one pattern of a final `P ?// Q`.
fn merge_alternatives(tokens: &mut Tokens<'_>) {
    let [.., _, Token(marker @ ALTERNATIVE, _), _] = tokens[..] else {
        return;
    };
    let mut entries = Vec::new();
    for pattern in tokens.split_off(tokens.len() - 3).into_iter().step_by(2) {
        let key = Tok::Block(vec![Token(marker, Tok::Word), symbol(")")]);
        entries.extend([Token("(", key), symbol(":"), pattern, symbol(",")]);
    }
    entries.push(symbol("}"));
    tokens.push(Token("{", Tok::Block(entries)));
}

fn symbol(text: &str) -> Token<&str> {
    Token(text, Tok::Sym)
}
