//! Reads the next documents of a collection in the order of its index on `_id`.

use crate::document;
use crate::oplog::{Time, majority};
use crate::server::Server;
use millstream_connect::OperatorError;
use millstream_connector_database::source::{Chunk, ChunkRequest, Scope};
use mongodb::bson::raw::cstr;
use mongodb::bson::{RawBson, RawDocument, RawDocumentBuf, rawdoc};
use std::ops::ControlFlow::{Break, Continue};

/// Reads a chunk that includes all writes up to `seen`. Its last key is the BSON of `{_id: ...}`, in
/// hexadecimal digits.
pub(crate) async fn read(
    server: &Server,
    scope: &Scope,
    request: ChunkRequest<'_>,
    seen: Time,
) -> Result<Chunk, OperatorError> {
    let name = &request.table.name;
    let bound = request.after.map(|key| {
        let bytes = key.as_str().and_then(|digits| hex::decode(digits).ok());
        let bound = bytes.and_then(|bytes| RawDocumentBuf::from_bytes(bytes).ok());
        bound.ok_or_else(|| server.lost(&format!("the position in collection {name} is damaged")))
    });
    let bound = bound.transpose()?;
    let highest = rawdoc! { "_id": RawBson::MaxKey };
    let mut chunk = Chunk::default();
    let mut bytes = 0;
    let mut add = |document: &RawDocument| {
        let id = only_id(document);
        if bound.as_ref().is_some_and(|bound| bound.as_bytes() == id) {
            return Continue(());
        }
        let row = document::row(document, |field| scope.excludes(name, field));
        bytes += row.bytes();
        chunk.rows.push(row);
        if id == highest.as_bytes() {
            return Break(());
        }
        if bytes < request.bytes_max && chunk.rows.len() < request.rows_max {
            return Continue(());
        }
        chunk.last_key = Some(hex::encode(id).into());
        Break(())
    };
    let action = format!("read collection {name}");
    for command in commands(request, bound.as_ref(), seen) {
        let read = server.read(&action, &server.database, command, &mut add);
        if read.await?.is_break() {
            break;
        }
    }
    Ok(chunk)
}

/// Returns the queries for the documents from `bound` on. `$gt` would skip the ids of other types.
/// `min` does not, but it ends before the id `MaxKey`, which so needs a query of its own.
fn commands(
    request: ChunkRequest<'_>,
    bound: Option<&RawDocumentBuf>,
    seen: Time,
) -> Vec<RawDocumentBuf> {
    // The first document is that of the bound, unless it was deleted.
    let limit = request.rows_max as i64 + 1;
    let mut scan = rawdoc! {
        "find": request.table.name.name.as_str(),
        "hint": { "_id": 1 },
        "limit": limit,
        "batchSize": limit,
        "readConcern": majority(seen),
    };
    let Some(bound) = bound else {
        return vec![scan];
    };
    let mut last = scan.clone();
    scan.append(cstr!("min"), bound.clone());
    last.append(cstr!("filter"), rawdoc! { "_id": RawBson::MaxKey });
    vec![scan, last]
}

/// Returns the BSON of a document without its other fields. It copies the bytes of the id, because
/// a snapshot must also get past an id that has no valid text.
fn only_id(document: &RawDocument) -> Vec<u8> {
    const LENGTH_BYTES: usize = 4;
    let mut start = LENGTH_BYTES;
    let mut id: &[u8] = &[];
    for element in document.iter_elements().flatten() {
        // The type precedes the name, and a zero follows it.
        let end = start + element.key().len() + 2 + element.size();
        if element.key().as_str() == "_id" {
            id = document.as_bytes().get(start..end).unwrap_or_default();
            break;
        }
        start = end;
    }
    let length = (LENGTH_BYTES + id.len() + 1) as u32;
    [&length.to_le_bytes()[..], id, &[0]].concat()
}
