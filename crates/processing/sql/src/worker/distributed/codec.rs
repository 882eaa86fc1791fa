//! Encoding of our scans and functions in plans that travel to other nodes.

use super::subqueries::WithValues;
use crate::both::query::Context;
use crate::worker::files::exec::FileExec;
use crate::worker::files::saved::SavedTable;
use crate::worker::topic::exec::TopicExec;
use crate::worker::topic::saved_scan::SavedScan;
use datafusion::common::{Result, internal_datafusion_err, not_impl_err};
use datafusion::error::DataFusionError;
use datafusion::execution::{FunctionRegistry, TaskContext};
use datafusion::logical_expr::{AggregateUDF, ScalarUDF};
use datafusion::physical_plan::ExecutionPlan;
use datafusion_distributed::DistributedCodec;
use datafusion_proto::bytes::{
    physical_plan_from_bytes_with_proto_converter, physical_plan_to_bytes_with_proto_converter,
};
use datafusion_proto::physical_plan::{
    ComposedPhysicalExtensionCodec, DeduplicatingProtoConverter, PhysicalExtensionCodec,
    PhysicalProtoConverterExtension,
};
use millstream_sql_dialect::{function_parameters, internal_function, window_aggregate};
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

/// Marks an aggregate in its form for window frames.
const IN_WINDOW: &[u8] = b"window";

/// A scan in an encoded plan.
#[derive(serde::Serialize, serde::Deserialize)]
enum Leaf {
    Topic(Box<SavedScan>),
    Table(Box<SavedTable>),
}

/// Refuses to encode a function that would be decoded as another one.
#[derive(Debug, Clone)]
pub(crate) struct Codec {
    pub context: Arc<Context>,
    /// The functions that every worker has.
    pub functions: Arc<TaskContext>,
}

impl Codec {
    pub fn encode(&self, plan: Plan) -> Result<Vec<u8>> {
        physical_plan_to_bytes_with_proto_converter(plan, &self.composed(), &WithValues)
            .map(Vec::from)
    }

    pub fn decode(&self, bytes: &[u8]) -> Result<Plan> {
        let converter = DeduplicatingProtoConverter::default();
        physical_plan_from_bytes_with_proto_converter(
            bytes,
            &self.functions,
            &self.composed(),
            &converter,
        )
    }

    /// The codecs have the same positions as in the library's decoder.
    fn composed(&self) -> ComposedPhysicalExtensionCodec {
        ComposedPhysicalExtensionCodec::new(vec![Arc::new(Exchanges), Arc::new(self.clone())])
    }
}

impl PhysicalExtensionCodec for Codec {
    fn try_decode(
        &self,
        bytes: &[u8],
        _: &[Plan],
        _: &TaskContext,
        _: &dyn PhysicalProtoConverterExtension,
    ) -> Result<Plan> {
        match serde_json::from_slice::<Leaf>(bytes).map_err(malformed)? {
            Leaf::Topic(saved) => Ok(Arc::new(saved.load(&self.context)?.1)),
            Leaf::Table(saved) => Ok(Arc::new(saved.load(self)?)),
        }
    }

    fn try_encode(
        &self,
        plan: Plan,
        bytes: &mut Vec<u8>,
        _: &dyn PhysicalProtoConverterExtension,
    ) -> Result<()> {
        let leaf = if let Some(exec) = plan.downcast_ref::<FileExec>() {
            Leaf::Table(Box::new(SavedTable::of(exec, self)?))
        } else if let Some(saved) = plan.downcast_ref::<TopicExec>().and_then(SavedScan::of) {
            Leaf::Topic(Box::new(saved))
        } else {
            return local_only(plan.name());
        };
        serde_json::to_writer(bytes, &leaf).map_err(malformed)
    }

    fn try_decode_udf(&self, name: &str, bytes: &[u8]) -> Result<Arc<ScalarUDF>> {
        let parameters: Vec<String> = serde_json::from_slice(bytes).map_err(malformed)?;
        match internal_function(name, &parameters) {
            Some(function) => Ok(Arc::new(function)),
            None => self.functions.udf(name),
        }
    }

    fn try_encode_udf(&self, function: &ScalarUDF, bytes: &mut Vec<u8>) -> Result<()> {
        serde_json::to_writer(&mut *bytes, &function_parameters(function)).map_err(malformed)?;
        match self.try_decode_udf(function.name(), bytes) {
            Ok(decoded) if *decoded == *function => Ok(()),
            _ => local_only(function.name()),
        }
    }

    fn try_decode_udaf(&self, name: &str, bytes: &[u8]) -> Result<Arc<AggregateUDF>> {
        let function = self.functions.udaf(name)?;
        Ok(if bytes == IN_WINDOW {
            window_aggregate(function)
        } else {
            function
        })
    }

    fn try_encode_udaf(&self, function: &AggregateUDF, bytes: &mut Vec<u8>) -> Result<()> {
        match self.functions.udaf(function.name()) {
            Ok(decoded) if *decoded == *function => Ok(()),
            Ok(decoded) if *window_aggregate(decoded.clone()) == *function => {
                bytes.extend_from_slice(IN_WINDOW);
                Ok(())
            }
            _ => local_only(function.name()),
        }
    }
}

/// The library's codec of its operators, which leaves functions to the next codec.
#[derive(Debug)]
struct Exchanges;

impl PhysicalExtensionCodec for Exchanges {
    fn try_decode(
        &self,
        bytes: &[u8],
        inputs: &[Plan],
        context: &TaskContext,
        converter: &dyn PhysicalProtoConverterExtension,
    ) -> Result<Plan> {
        DistributedCodec.try_decode(bytes, inputs, context, converter)
    }

    fn try_encode(
        &self,
        plan: Plan,
        bytes: &mut Vec<u8>,
        converter: &dyn PhysicalProtoConverterExtension,
    ) -> Result<()> {
        DistributedCodec.try_encode(plan, bytes, converter)
    }

    fn try_encode_udf(&self, function: &ScalarUDF, _: &mut Vec<u8>) -> Result<()> {
        local_only(function.name())
    }

    fn try_encode_udaf(&self, function: &AggregateUDF, _: &mut Vec<u8>) -> Result<()> {
        local_only(function.name())
    }
}

pub(crate) fn local_only(name: &str) -> Result<()> {
    not_impl_err!("{name} can't be sent to other nodes")
}

fn malformed(error: serde_json::Error) -> DataFusionError {
    internal_datafusion_err!("a plan for another node is malformed: {error}")
}
