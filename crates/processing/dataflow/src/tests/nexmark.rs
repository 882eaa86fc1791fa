//! The Nexmark queries equal the batch answer.

use super::harness::{Record, read_lines};
use super::suite;
use millstream_runtime::{Random, SeededRandom};
use serde_json::json;

const EVENTS: u64 = 1500;

#[tokio::test]
async fn views_equal_the_batch_answer() {
    let mut lines = read_lines("../../../bench/nexmark.txt");
    lines.extend(read_lines("src/tests/nexmark.txt"));
    let random = SeededRandom::new(1);
    let records: Vec<Record> = (0..EVENTS).map(|number| event(number, &random)).collect();
    assert_eq!(suite::check(&lines, &records).await, 20);
}

/// Of 20 events one is a person, one a row of the side input, three are auctions and the others
/// bids.
fn event(number: u64, random: &SeededRandom) -> Record {
    let round = number / 20;
    let time_ms = 86_350_000 + number * 60 - random.below(3000);
    let person = round.saturating_sub(random.below(15));
    let auction = (round * 3).saturating_sub(random.below(20));
    let pick = |words: [&'static str; 3]| words[random.below(3) as usize];
    let price = random.below(1000) * 10_u64.pow(random.below(5) as u32);
    let (topic, key, mut value) = match number % 20 {
        0 => (
            "person",
            round,
            json!({"id": round, "name": format!("p{round}"), "city": "bend", "state": pick(["or", "ca", "wa"])}),
        ),
        1 => (
            "side",
            auction,
            json!({"id": auction, "label": format!("s{number}")}),
        ),
        place @ 2..5 => (
            "auction",
            number,
            json!({"id": round * 3 + place - 2, "seller": person, "category": 10 + random.below(3)}),
        ),
        _ => (
            "bid",
            number,
            json!({"auction": auction, "bidder": person, "price": price, "channel": pick(["mail", "radio", "print"])}),
        ),
    };
    value["dateTime"] = json!(time_ms);
    if topic == "auction" {
        value["expires"] = json!(time_ms + 5000);
    }
    value["extra"] = json!(format!("x{number}"));
    Record {
        topic,
        partition: (key % 2) as i32,
        time_ms: time_ms as i64,
        key: Some(key.to_string()),
        value,
    }
}
