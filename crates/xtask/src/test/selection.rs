//! The options that select steps by their names, and divide them between machines.

#[derive(clap::Args)]
pub struct Selection {
    /// Run only these steps, in this order. A text that is not a whole name selects all steps whose
    /// name contains it.
    #[arg(long, value_name = "NAME", num_args = 1..)]
    only: Vec<String>,
    /// Leave out these steps.
    #[arg(long, value_name = "NAME", num_args = 1..)]
    skip: Vec<String>,
    /// Run one of several shares of the jobs and long checks: `2/6` is every sixth, from the second on.
    #[arg(long, value_name = "N/COUNT", default_value = "1/1", value_parser = Shard::parse)]
    shard: Shard,
}

#[derive(Clone)]
struct Shard {
    /// Starts at 0.
    index: usize,
    count: usize,
}

impl Selection {
    /// Returns the selected steps.
    ///
    /// # Errors
    /// Fails if a name matches no step, or if no step is left.
    pub fn apply<'a, T>(
        &self,
        steps: &'a [T],
        name: impl Fn(&T) -> &'static str,
    ) -> Result<Vec<&'a T>, String> {
        let names: Vec<&str> = steps.iter().map(name).collect();
        let mut chosen = if self.only.is_empty() {
            (0..steps.len()).collect()
        } else {
            positions(&names, &self.only)?
        };
        let skipped = positions(&names, &self.skip)?;
        chosen.retain(|at| !skipped.contains(at));
        let selected: Vec<&T> = chosen.into_iter().map(|at| &steps[at]).collect();
        if selected.is_empty() {
            return Err("`--skip` leaves no step".to_owned());
        }
        Ok(selected)
    }

    /// Returns the items that belong to the selected shard.
    pub fn share<T>(&self, items: impl IntoIterator<Item = T>) -> Vec<T> {
        let Shard { index, count } = self.shard;
        items.into_iter().skip(index).step_by(count).collect()
    }
}

impl Shard {
    fn parse(text: &str) -> Result<Self, &'static str> {
        let parse = || {
            let (number, count) = text.split_once('/')?;
            let index = number.parse::<usize>().ok()?.checked_sub(1)?;
            let count = count.parse().ok()?;
            (index < count).then_some(Self { index, count })
        };
        parse().ok_or("expected a number from 1 to COUNT and the COUNT, such as 2/6")
    }
}

/// Returns the positions of the names that `texts` select, each once.
fn positions(names: &[&str], texts: &[String]) -> Result<Vec<usize>, String> {
    let mut positions = Vec::new();
    for text in texts {
        let is_whole = names.contains(&text.as_str());
        let matches = |name: &str| name == text || !is_whole && name.contains(text);
        if !names.iter().any(|name| matches(name)) {
            let names = names.join(", ");
            return Err(format!("`{text}` matches no step; they are {names}"));
        }
        for (at, name) in names.iter().enumerate() {
            if matches(name) && !positions.contains(&at) {
                positions.push(at);
            }
        }
    }
    Ok(positions)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Args {
        #[command(flatten)]
        selection: Selection,
    }

    fn select(options: &str) -> Option<String> {
        let words = ["xtask"].into_iter().chain(options.split_whitespace());
        let selection = Args::try_parse_from(words).ok()?.selection;
        let steps = ["log", "log-kills", "view-kills", "fuzz"];
        let selected = selection.share(selection.apply(&steps, |name| name).ok()?);
        Some(Vec::from_iter(selected.into_iter().copied()).join(" "))
    }

    #[test]
    fn steps_are_selected_by_name_and_by_shard() {
        for (options, expected) in [
            ("", Some("log log-kills view-kills fuzz")),
            ("--only fuzz log", Some("fuzz log")),
            ("--only view kills", Some("view-kills log-kills")),
            ("--skip fuzz --shard 1/2", Some("log view-kills")),
            ("--skip fuzz --shard 2/2", Some("log-kills")),
            ("--only log lake", None),
            ("--skip lake", None),
            ("--shard 0/2", None),
            ("--shard 3/2", None),
            ("--only log --skip log", None),
        ] {
            assert_eq!(select(options).as_deref(), expected, "{options}");
        }
    }
}
