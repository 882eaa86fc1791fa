//! Both ends of the calls to the operator of one partition of a stream without state.

use super::{Connection, PLANNED, Planned, Supervisor};
use crate::Error;
use crate::both::calls::columns::{decode_columns, encode_columns};
use crate::both::calls::link::Channel;
use crate::both::calls::message::{Message, malformed};
use crate::both::calls::outcome;
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_task::{Error as TaskError, Operator, OperatorError, Outcome, Plan};
use millstream_types::ErrorKind;
use std::sync::Arc;

type Answer = Result<outcome::Head, TaskError>;

struct RemoteOperator(Connection);

pub(super) fn connect(mut plan: Plan, supervisor: Arc<Supervisor>) -> Plan {
    plan.operator = Box::new(move |partition| {
        Ok(Box::new(RemoteOperator(Connection {
            supervisor: supervisor.clone(),
            partition: Some(partition.partition.0),
            opening: ("operator", Message::new(&partition)),
            open: None,
        })))
    });
    plan
}

#[async_trait]
impl Operator for RemoteOperator {
    async fn process(&mut self, input: &Columns) -> Result<Outcome, OperatorError> {
        let supervisor = self.0.supervisor.clone();
        let _permit = supervisor.calls.acquire().await;
        let answer = self
            .0
            .ask(Message::default().with([encode_columns(input)]))
            .await?;
        let head = answer.head::<Answer>().map_err(TaskError::from)??;
        self.0.recover(true);
        Ok(outcome::decode(head, answer.parts).map_err(TaskError::from)?)
    }
}

pub(crate) async fn serve(request: Message, channel: &Channel) -> Result<(), Error> {
    let Some(Planned::Stateless(plan)) = PLANNED.get() else {
        return Err(malformed("the worker has no plan"));
    };
    let mut operator = (plan.operator)(request.head()?)?;
    let refuse =
        |kind, text| Message::new(&Answer::Err(TaskError::new(kind, outcome::shorten(text))));
    while let Some(request) = channel.recv().await? {
        let input = decode_columns(request.into_part()?)?;
        let answer = match operator.process(&input).await.map(outcome::encode) {
            Ok(Some((head, parts))) => Message::new(&Answer::Ok(head)).with(parts),
            // The task then halves the batch.
            Ok(None) => refuse(ErrorKind::Guest, outcome::too_large()),
            Err(error) => refuse(error.kind, error.message),
        };
        channel.send(answer).await?;
    }
    Ok(())
}
