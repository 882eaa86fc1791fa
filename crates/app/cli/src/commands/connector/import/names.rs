//! Turns the regular expressions that select tables, columns and topics into names with `*`.

/// Maximum number of names that the alternatives of one expression may give.
const NAMES_MAX: usize = 1_000;

/// Splits a list at its commas.
pub fn list(text: &str) -> Vec<String> {
    let parts = text.split(',').map(str::trim);
    let parts = parts.filter(|part| !part.is_empty());
    parts.map(str::to_owned).collect()
}

/// Returns the names that an expression matches, if it has only letters, dots, `.*`, and
/// alternatives without nesting. A bare `.` counts as a dot, which is what its authors mean.
pub fn of_expression(expression: &str) -> Option<Vec<String>> {
    let expression = expression.trim_start_matches('^').trim_end_matches('$');
    let mut done = Vec::new();
    let mut names = vec![String::new()];
    let mut rest = expression;
    while !rest.is_empty() {
        if let Some(after) = rest.strip_prefix('|') {
            done.append(&mut names);
            names.push(String::new());
            rest = after;
            continue;
        }
        let (choices, after) = match rest.strip_prefix('(') {
            Some(inner) => inner.trim_start_matches("?:").split_once(')')?,
            None => rest.split_at(rest.find(['(', '|']).unwrap_or(rest.len())),
        };
        let choices: Vec<String> = choices.split('|').map(plain).collect::<Option<_>>()?;
        if names.len() * choices.len() > NAMES_MAX {
            return None;
        }
        let joined = |name: &String| Vec::from_iter(choices.iter().map(|it| format!("{name}{it}")));
        names = names.iter().flat_map(joined).collect();
        rest = after;
    }
    done.append(&mut names);
    Some(done)
}

fn plain(text: &str) -> Option<String> {
    let mut name = String::new();
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        name.push(match letter {
            '\\' => letters.next().filter(|next| ".-_$".contains(*next))?,
            '.' if letters.next_if(|next| "*+".contains(*next)).is_some() => '*',
            '.' | '_' | '-' => letter,
            _ if letter.is_alphanumeric() => letter,
            _ => return None,
        });
    }
    Some(name)
}
