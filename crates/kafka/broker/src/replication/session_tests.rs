//! A follower's session with a leader at the other end of a pipe.

use super::*;
use kafka_protocol::messages::fetch_request::FetchRequest;
use millstream_protocol::{
    DivergingEpoch, FetchAnswer, PartitionAnswer, Piece, RequestKind, TopicAnswer, decode,
    encode_fetch,
};
use std::time::Duration;
use tokio::io::DuplexStream;
use uuid::Uuid;

const TOPIC: TopicId = TopicId(Uuid::from_u128(7));

fn position(partition: i32, offset: i64) -> FetchPosition {
    FetchPosition {
        partition: TopicPartition::new(TOPIC, PartitionIndex(partition)),
        offset: Offset(offset),
        log_start: Offset(0),
        leader_epoch: LeaderEpoch(3),
        last_fetched_epoch: LeaderEpoch(2),
        copies_tiered: false,
    }
}

/// The leader's end of the pipe. The test chooses the partitions and records of each response.
struct Leader {
    stream: DuplexStream,
}

impl Leader {
    async fn request(&mut self) -> (FetchRequest, i32) {
        let len = self.stream.read_i32().await.unwrap();
        let mut frame = vec![0; usize::try_from(len).unwrap()];
        self.stream.read_exact(&mut frame).await.unwrap();
        let request = decode(frame.into()).unwrap();
        assert_eq!(request.version, VERSION);
        let RequestKind::Fetch(fetch) = request.body else {
            panic!("{:?}", request.api)
        };
        (fetch, request.correlation_id)
    }

    async fn answer(
        &mut self,
        correlation: i32,
        session_id: i32,
        partitions: Vec<(PartitionAnswer, &[u8])>,
    ) {
        let records: Vec<&[u8]> = partitions.iter().map(|(_, records)| *records).collect();
        let partitions = partitions
            .into_iter()
            .map(|(answer, records)| PartitionAnswer {
                records_len: records.len(),
                ..answer
            })
            .collect();
        let topics = vec![TopicAnswer {
            name: "".into(),
            id: TOPIC,
            partitions,
        }];
        let answer = FetchAnswer {
            session_id,
            topics,
            ..FetchAnswer::default()
        };
        for piece in encode_fetch(&answer, VERSION, correlation).unwrap().pieces {
            match piece {
                Piece::Bytes(bytes) => self.stream.write_all(&bytes).await.unwrap(),
                Piece::Payload { partition, .. } => {
                    self.stream.write_all(records[partition]).await.unwrap()
                }
            }
        }
    }
}

fn pair() -> (Session<DuplexStream>, Leader) {
    let (ours, theirs) = tokio::io::duplex(100);
    (
        Session::new(ours, BrokerId(5), BrokerEpoch(9)),
        Leader { stream: theirs },
    )
}

fn fetch(partitions: &[FetchPosition]) -> ReplicaFetch {
    ReplicaFetch {
        partitions: partitions.to_vec(),
        max_wait: Duration::from_millis(500),
        max_bytes: 1_000,
    }
}

fn offsets(partition: i32, code: ResponseError) -> PartitionAnswer {
    let answer = PartitionAnswer::empty(PartitionIndex(partition), code.code());
    PartitionAnswer {
        high_watermark: Offset(40),
        log_start: Offset(7),
        ..answer
    }
}

fn successful(partition: i32) -> PartitionAnswer {
    PartitionAnswer {
        error_code: 0,
        ..offsets(partition, ResponseError::NotLeaderOrFollower)
    }
}

#[tokio::test]
async fn responses_are_decoded() {
    let (mut session, mut leader) = pair();
    let diverging_epoch = Some(DivergingEpoch {
        epoch: LeaderEpoch(1),
        end_offset: Offset(6),
    });
    let answers = vec![
        (successful(0), &b"some records"[..]),
        (successful(1), b""),
        (
            PartitionAnswer {
                diverging_epoch,
                ..successful(2)
            },
            b"",
        ),
        (offsets(3, ResponseError::OffsetOutOfRange), b""),
        (offsets(4, ResponseError::NotLeaderOrFollower), b""),
        (offsets(5, ResponseError::FencedLeaderEpoch), b""),
        (offsets(6, ResponseError::UnknownLeaderEpoch), b""),
    ];
    let partitions: Vec<FetchPosition> = (0..7).map(|partition| position(partition, 10)).collect();
    let serve = async {
        let (request, correlation) = leader.request().await;
        leader.answer(correlation, 77, answers).await;
        request
    };
    let (fetched, request) = tokio::join!(session.fetch(fetch(&partitions)), serve);
    assert_request_fields(&request);
    let fetched: Vec<_> = fetched
        .unwrap()
        .into_iter()
        .map(|fetched| fetched.result)
        .collect();
    let records = fetched[0].as_ref().unwrap();
    assert_eq!(
        (
            &records.records[..],
            records.high_watermark,
            records.log_start
        ),
        (&b"some records"[..], Offset(40), Offset(7))
    );
    assert!(fetched[1].as_ref().unwrap().records.is_empty());
    let refused: Vec<ReplicaRefused> = fetched.into_iter().filter_map(Result::err).collect();
    let expected = [
        ReplicaRefused::Diverged {
            epoch: LeaderEpoch(1),
            end_offset: Offset(6),
        },
        ReplicaRefused::OutOfRange {
            log_start: Offset(7),
        },
        ReplicaRefused::NotLeader,
        ReplicaRefused::Fenced,
        ReplicaRefused::UnknownEpoch,
    ];
    assert_eq!(refused, expected);
}

fn assert_request_fields(request: &FetchRequest) {
    let state = &request.replica_state;
    assert_eq!(
        (
            state.replica_id.0,
            state.replica_epoch,
            request.session_id,
            request.session_epoch
        ),
        (5, 9, 0, 0)
    );
    let requested = &request.topics[0].partitions[1];
    assert_eq!(
        (
            requested.fetch_offset,
            requested.current_leader_epoch,
            requested.last_fetched_epoch
        ),
        (10, 3, 2)
    );
}

/// Returns the partitions and offsets that a request fetches, and the partitions that it removes
/// from the session.
fn named(request: &FetchRequest) -> (Vec<(i32, i64)>, Vec<i32>) {
    let named = request.topics.iter().flat_map(|topic| &topic.partitions);
    let forgotten = request
        .forgotten_topics_data
        .iter()
        .flat_map(|topic| topic.partitions.clone());
    (
        named
            .map(|partition| (partition.partition, partition.fetch_offset))
            .collect(),
        forgotten.collect(),
    )
}

#[tokio::test]
async fn requests_name_only_what_has_changed() {
    let (mut session, mut leader) = pair();
    let rounds = [
        (
            vec![position(0, 1), position(1, 1), position(2, 1)],
            vec![(0, 1), (1, 1), (2, 1)],
            vec![],
        ),
        (
            vec![position(0, 1), position(1, 5), position(2, 1)],
            vec![(1, 5)],
            vec![],
        ),
        (
            vec![position(1, 5), position(3, 0)],
            vec![(3, 0)],
            vec![0, 2],
        ),
        (vec![position(1, 5), position(3, 0)], vec![], vec![]),
    ];
    for ((partitions, changed, forgotten), epoch) in rounds.into_iter().zip(0..) {
        let serve = async {
            let (request, correlation) = leader.request().await;
            leader.answer(correlation, 77, Vec::new()).await;
            request
        };
        let (fetched, request) = tokio::join!(session.fetch(fetch(&partitions)), serve);
        assert!(fetched.unwrap().is_empty());
        assert_eq!(named(&request), (changed, forgotten), "round {epoch}");
        assert_eq!(
            (request.session_id, request.session_epoch),
            (if epoch == 0 { 0 } else { 77 }, epoch)
        );
    }
}

#[tokio::test]
async fn evicted_session_restarts() {
    let (mut session, mut leader) = pair();
    let partitions = [position(0, 1)];
    for (code, expected) in [
        (0, 1),
        (ResponseError::FetchSessionIdNotFound.code(), 0),
        (0, 1),
    ] {
        let serve = async {
            let (request, correlation) = leader.request().await;
            let answer = FetchAnswer {
                error_code: code,
                session_id: 77,
                ..FetchAnswer::default()
            };
            for piece in encode_fetch(&answer, VERSION, correlation).unwrap().pieces {
                let Piece::Bytes(bytes) = piece else {
                    panic!("there are no records")
                };
                leader.stream.write_all(&bytes).await.unwrap();
            }
            named(&request).0.len()
        };
        let (fetched, count) = tokio::join!(session.fetch(fetch(&partitions)), serve);
        assert!(fetched.unwrap().is_empty());
        assert_eq!(count, expected);
    }
}

#[tokio::test]
async fn a_closed_connection_is_an_error() {
    let (mut session, leader) = pair();
    drop(leader);
    assert!(session.fetch(fetch(&[position(0, 1)])).await.is_err());
}
