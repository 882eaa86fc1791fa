//! The TPC-H queries equal the batch answer as views over plain topics. The data has few distinct
//! values, so that every query finds rows.

use super::harness::{Record, read_lines};
use super::suite;
use chrono::{Days, NaiveDate};
use millstream_runtime::{Random, SeededRandom};
use serde_json::{Value, json};

const NATIONS: [&str; 4] = ["FRANCE", "GERMANY", "BRAZIL", "CANADA"];
const SUPPLIERS: u64 = 20;
const PARTS: u64 = 60;
const CUSTOMERS: u64 = 90;
const ORDERS: u64 = 600;

#[tokio::test]
#[ignore = "long; cargo xtask test --all runs it"]
async fn views_equal_the_batch_answer() {
    let random = SeededRandom::new(1);
    let mut rows = dimensions(&random);
    rows.extend((0..ORDERS).flat_map(|key| order(key, &random)));
    rows.sort_by_cached_key(|_| random.next_u64());
    let record = |(topic, value)| Record {
        topic,
        partition: random.below(2) as i32,
        time_ms: 0,
        key: None,
        value,
    };
    let records: Vec<Record> = rows.into_iter().map(record).collect();
    let lines = read_lines("src/tests/tpch.txt");
    assert_eq!(suite::check(&lines, &records).await, 21);
}

fn dimensions(random: &SeededRandom) -> Vec<(&'static str, Value)> {
    let pick = |words| pick(words, random);
    let mut rows = Vec::new();
    for (key, name) in ["EUROPE", "AMERICA"].into_iter().enumerate() {
        rows.push(("region", json!({"r_regionkey": key, "r_name": name})));
    }
    for (key, name) in NATIONS.into_iter().enumerate() {
        let nation = json!({"n_nationkey": key, "n_name": name, "n_regionkey": key / 2});
        rows.push(("nation", nation));
    }
    for key in 0..SUPPLIERS {
        let supplier = json!({
            "s_suppkey": key, "s_name": format!("Supplier#{key}"), "s_address": format!("Dock {key}"),
            "s_nationkey": key % 4, "s_phone": "10-1", "s_acctbal": cents(900_000, random), "s_comment": "quick",
        });
        rows.push(("supplier", supplier));
    }
    for key in 0..CUSTOMERS {
        let customer = json!({
            "c_custkey": key, "c_name": format!("Customer#{key}"), "c_address": format!("Road {key}"),
            "c_nationkey": key % 4, "c_phone": pick("13-1,31-2,10-3"), "c_acctbal": cents(900_000, random),
            "c_mktsegment": pick("BUILDING,MACHINERY"), "c_comment": "regular",
        });
        rows.push(("customer", customer));
    }
    for key in 0..PARTS {
        let part = json!({
            "p_partkey": key, "p_name": pick("forest green,lime green,navy"), "p_mfgr": pick("M#1,M#2"),
            "p_brand": pick("Brand#12,Brand#23,Brand#34"), "p_size": 5 + 5 * random.below(3),
            "p_type": pick("ECONOMY ANODIZED STEEL,PROMO PLATED BRASS"), "p_container": pick("SM BOX,MED BOX,LG BOX"),
        });
        rows.push(("part", part));
        for supplier in key..key + 4 {
            let offer = json!({
                "ps_partkey": key, "ps_suppkey": supplier % SUPPLIERS, "ps_availqty": random.below(50),
                "ps_supplycost": cents(100_000, random),
            });
            rows.push(("partsupp", offer));
        }
    }
    rows
}

/// Returns an order with its lines. A third of the customers has no orders.
fn order(key: u64, random: &SeededRandom) -> Vec<(&'static str, Value)> {
    let pick = |words| pick(words, random);
    let day = NaiveDate::from_ymd_opt(1993, 6, 1).unwrap() + Days::new(random.below(1100));
    let after = |days: u64| (day + Days::new(days)).to_string();
    let order = json!({
        "o_orderkey": key, "o_custkey": random.below(CUSTOMERS * 2 / 3), "o_orderstatus": pick("F,O"),
        "o_totalprice": cents(50_000_000, random), "o_orderdate": after(0), "o_shippriority": 0,
        "o_orderpriority": pick("1-URGENT,2-HIGH,5-LOW"), "o_comment": pick("special new requests,none"),
    });
    let mut rows = vec![("orders", order)];
    for _ in 0..=random.below(6) {
        let part = random.below(PARTS);
        let shipped = random.below(120);
        let line = json!({
            "l_orderkey": key, "l_partkey": part, "l_suppkey": (part + random.below(4)) % SUPPLIERS,
            "l_quantity": 1 + random.below(50), "l_extendedprice": cents(9_000_000, random),
            "l_discount": cents(11, random), "l_tax": cents(9, random), "l_returnflag": pick("R,A,N"),
            "l_linestatus": pick("F,O"), "l_shipdate": after(shipped), "l_commitdate": after(30 + random.below(60)),
            "l_receiptdate": after(shipped + random.below(30)), "l_shipinstruct": pick("DELIVER IN PERSON,NONE"),
            "l_shipmode": pick("AIR,MAIL,SHIP"),
        });
        rows.push(("lineitem", line));
    }
    rows
}

fn pick(words: &'static str, random: &SeededRandom) -> &'static str {
    let words: Vec<&str> = words.split(',').collect();
    words[random.below(words.len() as u64) as usize]
}

fn cents(bound: u64, random: &SeededRandom) -> f64 {
    random.below(bound) as f64 / 100.0
}
