//! The text of the plan of a stream or a materialized view, as `EXPLAIN` has it for a query.

use super::stream::compile::Step;
use crate::{Engine, Error, StreamSpec};
use datafusion::common::tree_node::TreeNodeRecursion;
use millstream_sql_dialect::apply_with_shared;

impl Engine {
    /// Plans a stream or a materialized view in this process, and returns its operators.
    ///
    /// # Errors
    /// Its query cannot be planned.
    pub async fn plan_text(&self, spec: &StreamSpec) -> Result<String, Error> {
        let mut lines = Vec::new();
        if let Some(stored) = &spec.state {
            let program = self.stored_program(spec, stored, false).await?;
            // The closure returns no errors, so the traversal cannot fail.
            let _ = apply_with_shared(&program.plan, |node| {
                lines.push(node.display().to_string());
                Ok(TreeNodeRecursion::Continue)
            });
        } else {
            let program = self.compile_in(self.stored_context(spec), &spec.query);
            for step in program.await?.steps {
                match step {
                    Step::Filter(condition) => lines.push(format!("Filter: {condition}")),
                    Step::Project(all, _) => lines.extend(all.iter().map(ToString::to_string)),
                    Step::Unnest(..) => lines.push("Unnest".to_owned()),
                }
            }
        }
        Ok(lines.join("\n"))
    }
}
