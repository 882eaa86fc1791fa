//! Uncorrelated scalar subqueries. Each runs as a distributed plan of its own, before the plan that
//! uses it. The tasks of that plan get its value as a constant.

use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::ColumnarValue;
use datafusion::physical_expr::scalar_subquery::ScalarSubqueryExpr;
use datafusion::physical_expr::{PhysicalExprRef, expressions::lit};
use datafusion::physical_plan::scalar_subquery::ScalarSubqueryExec;
use datafusion::physical_plan::{ExecutionPlan, replace_children_if_necessary};
use datafusion_proto::physical_plan::to_proto::serialize_physical_expr_with_converter;
use datafusion_proto::physical_plan::{
    PhysicalExtensionCodec, PhysicalPlanDecodeContext, PhysicalPlanNodeExt,
    PhysicalProtoConverterExtension,
};
use datafusion_proto::protobuf::{PhysicalExprNode, PhysicalPlanNode};
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

/// Moves the operator that runs the subqueries back above the merges that the optimizer has added.
pub(crate) fn hoist(plan: Plan) -> Result<Plan> {
    let hoisted = plan.transform_up(|node| {
        let runner = match node.children()[..] {
            [child] if child.is::<ScalarSubqueryExec>() => child.clone(),
            _ => return Ok(Transformed::no(node.clone())),
        };
        let mut inputs = Vec::from_iter(runner.children().into_iter().cloned());
        inputs[0] = replace_children_if_necessary(node, vec![inputs[0].clone()])?;
        replace_children_if_necessary(runner, inputs).map(Transformed::yes)
    });
    Ok(hoisted?.data)
}

/// Encodes each subquery that has run as its value.
pub(crate) struct WithValues;

impl PhysicalProtoConverterExtension for WithValues {
    fn physical_expr_to_proto(
        &self,
        expression: &PhysicalExprRef,
        codec: &dyn PhysicalExtensionCodec,
    ) -> Result<PhysicalExprNode> {
        if expression.is::<ScalarSubqueryExpr>()
            && let Ok(ColumnarValue::Scalar(value)) =
                expression.evaluate(&RecordBatch::new_empty(Arc::new(Schema::empty())))
        {
            return self.physical_expr_to_proto(&lit(value), codec);
        }
        serialize_physical_expr_with_converter(expression, codec, self)
    }

    fn execution_plan_to_proto(
        &self,
        plan: &Plan,
        codec: &dyn PhysicalExtensionCodec,
    ) -> Result<PhysicalPlanNode> {
        PhysicalPlanNode::try_from_physical_plan_with_converter(plan.clone(), codec, self)
    }

    fn proto_to_execution_plan(
        &self,
        plan: &PhysicalPlanNode,
        context: &PhysicalPlanDecodeContext<'_>,
    ) -> Result<Plan> {
        self.default_proto_to_execution_plan(plan, context)
    }

    fn proto_to_physical_expr(
        &self,
        expression: &PhysicalExprNode,
        schema: &Schema,
        context: &PhysicalPlanDecodeContext<'_>,
    ) -> Result<PhysicalExprRef> {
        self.default_proto_to_physical_expr(expression, schema, context)
    }
}
