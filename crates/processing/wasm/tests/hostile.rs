//! Tests guests that loop, allocate, trap, return invalid output or import forbidden functions.
//! Each must get an error with its name and the reason, within its limits, and must not affect
//! others.

use crate::guests::{RecordedLogs, component, engine, instance, instance_with, records, texts};
use bytes::Bytes;
use millstream_types::ErrorKind;
use millstream_wasm::{Compiled, Engine, Error, Limits, LogLevel};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

async fn hostile(engine: &Engine) -> Compiled {
    engine
        .compile(component("hostile/hostile.wasm"))
        .await
        .unwrap()
}

fn tight_limits() -> Limits {
    Limits {
        memory_bytes: 16 << 20,
        cpu: Duration::from_millis(200),
        output_bytes: 4 << 20,
        output_records: 100_000,
        ..Limits::default()
    }
}

/// Runs one misbehavior and returns the error, which must blame and name the guest.
async fn misbehavior(word: &str) -> Error {
    let engine = engine();
    let mut instance = instance_with(
        &hostile(&engine).await,
        &format!("\"{word}\""),
        tight_limits(),
        Arc::new(RecordedLogs::default()),
    );
    let error = instance
        .process(&records(&["a", "b"]))
        .await
        .expect_err(word);
    assert_eq!(error.kind(), ErrorKind::Guest, "{word}: {error}");
    assert!(error.to_string().contains("under-test"), "{word}: {error}");
    error
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endless_loop_ends_at_its_cpu_limit() {
    let error = misbehavior("loop").await;
    assert!(
        matches!(
            &error,
            Error::Cpu {
                call: "process",
                ..
            }
        ),
        "{error}"
    );
    assert!(error.to_string().contains("200 ms"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn exceeding_the_memory_limit_is_reported() {
    // A guest that ignored the failed allocation would drop records that fit into a smaller batch.
    for word in ["eat", "try-eat"] {
        let error = misbehavior(word).await;
        assert!(
            matches!(&error, Error::Memory { limit, .. } if *limit == 16 << 20),
            "{error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn output_for_no_record_is_refused() {
    let error = misbehavior("no-begin").await;
    assert!(error.to_string().contains("call out.begin("), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_function_processes_a_limited_number_of_batches_at_a_time() {
    let limits = millstream_wasm::EngineLimits {
        instances_max: 4,
        calls_max: 1,
        ..Default::default()
    };
    let engine = Engine::new(&millstream_runtime::Runtime::real(), limits, None).unwrap();
    let busy = hostile(&engine).await;
    let other = hostile(&engine).await;
    let mut first = instance(&busy, "\"keep\"");
    let mut second = instance(&busy, "\"keep\"");
    let input = records(&["a"]);
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    let mut running = Box::pin(first.process(&input));
    // A call that is done at the first poll has released its turn.
    if running.as_mut().poll(&mut context).is_pending() {
        assert!(
            std::pin::pin!(second.process(&input))
                .poll(&mut context)
                .is_pending()
        );
        assert_eq!(second.started(), 0);
    }
    instance(&other, "\"keep\"").process(&input).await.unwrap();
    drop(running);
    second.process(&input).await.unwrap();
    // A large output keeps the turn until it is written.
    second
        .process(&records(&[&"x".repeat(5 << 20)]))
        .await
        .unwrap();
    let mut third = instance(&busy, "\"keep\"");
    assert!(
        std::pin::pin!(third.process(&input))
            .poll(&mut context)
            .is_pending()
    );
    assert_eq!(third.started(), 0);
    second.release_permit();
    third.process(&input).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_is_reported_with_its_message() {
    let error = misbehavior("trap").await;
    assert!(
        error.to_string().contains("on purpose") && error.to_string().contains("unreachable"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn endless_recursion_is_a_trap_of_the_guest() {
    let error = misbehavior("recurse").await;
    assert!(matches!(&error, Error::Trap { .. }), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_output_is_refused() {
    for word in [
        "nonsense",
        "empty",
        "huge-counts",
        "topic",
        "wrong-input",
        "twice",
    ] {
        let error = misbehavior(word).await;
        assert!(
            matches!(&error, Error::InvalidOutput { .. }),
            "{word}: {error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn emitted_and_assembled_output_are_both_bounded() {
    let emitted = misbehavior("flood-emit").await;
    assert!(
        emitted.to_string().contains("emitted more than") || emitted.to_string().contains("times"),
        "{emitted}"
    );
    let amplified = misbehavior("amplify").await;
    assert!(
        amplified.to_string().contains("100000 records"),
        "{amplified}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_batch_keeps_its_message_and_its_instance() {
    let engine = engine();
    let mut instance = instance(&hostile(&engine).await, "\"refuse\"");
    for _ in 0..3 {
        let error = instance.process(&records(&["a"])).await.unwrap_err();
        assert!(error.to_string().contains("not this batch"), "{error}");
    }
    assert_eq!(instance.started(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_works_again_after_a_trap() {
    let engine = engine();
    let mut instance = instance(&hostile(&engine).await, "\"trap-on-seven\"");
    instance
        .process(&records(&["six", "seven"]))
        .await
        .unwrap_err();
    let outcome = instance.process(&records(&["six", "eight"])).await.unwrap();
    assert_eq!(texts(&outcome.outputs[0].records), ["six", "eight"]);
    assert_eq!(instance.started(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_that_leaks_is_replaced_before_its_limit() {
    let engine = engine();
    let limits = Limits {
        memory_bytes: 32 << 20,
        ..Limits::default()
    };
    let log = Arc::new(RecordedLogs::default());
    let mut instance = instance_with(&hostile(&engine).await, "\"leak\"", limits, log);
    for _ in 0..20 {
        instance.process(&records(&["a"])).await.unwrap();
    }
    assert!(
        (2..=10).contains(&instance.started()),
        "{}",
        instance.started()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_settings_are_a_caller_error() {
    let engine = engine();
    let compiled = hostile(&engine).await;
    let refused = instance(&compiled, "\"configure-refuse\"")
        .prepare()
        .await
        .unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Invalid);
    assert!(
        refused.to_string().contains("I do not like these settings"),
        "{refused}"
    );
    let trapped = instance(&compiled, "\"configure-trap\"")
        .prepare()
        .await
        .unwrap_err();
    assert!(
        trapped.to_string().contains("no configuration today"),
        "{trapped}"
    );
    let looped = instance_with(
        &compiled,
        "\"configure-loop\"",
        tight_limits(),
        Arc::new(RecordedLogs::default()),
    )
    .prepare()
    .await
    .unwrap_err();
    assert!(
        matches!(
            &looped,
            Error::Cpu {
                call: "configure",
                ..
            }
        ),
        "{looped}"
    );
    // With the kind `Guest`, the error policy would skip every record.
    assert_eq!(
        (trapped.kind(), looped.kind()),
        (ErrorKind::Invalid, ErrorKind::Invalid)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_log_lines_is_cut_and_counted() {
    let engine = engine();
    let compiled = hostile(&engine).await;
    let kept = Arc::new(RecordedLogs::default());
    let mut flooding = instance_with(&compiled, "\"flood-log\"", Limits::default(), kept.clone());
    flooding.process(&records(&["a"])).await.unwrap();
    assert!(kept.lines().len() < 2000, "{}", kept.lines().len());
    let kept = Arc::new(RecordedLogs::default());
    instance_with(&compiled, "\"long-line\"", Limits::default(), kept.clone())
        .process(&records(&["a"]))
        .await
        .unwrap();
    let lines = kept.lines();
    assert!(
        lines[0].0 == LogLevel::Warn && lines[0].1.len() < 9000 && lines[0].1.ends_with("[cut]"),
        "{}",
        lines[0].1.len()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_healthy_guest_beside_hostile_ones_is_unharmed() {
    let engine = engine();
    let compiled = hostile(&engine).await;
    let wrongdoers = ["loop", "eat", "trap", "recurse", "flood-emit", "nonsense"].map(|word| {
        let mut instance = instance_with(
            &compiled,
            &format!("\"{word}\""),
            tight_limits(),
            Arc::new(RecordedLogs::default()),
        );
        async move {
            for _ in 0..3 {
                assert_eq!(
                    instance.process(&records(&["a"])).await.unwrap_err().kind(),
                    ErrorKind::Guest
                );
            }
        }
    });
    let mut healthy = instance(&compiled, "\"keep\"");
    let work = async move {
        for _ in 0..200 {
            assert_eq!(
                texts(
                    &healthy
                        .process(&records(&["a", "b"]))
                        .await
                        .unwrap()
                        .outputs[0]
                        .records
                ),
                ["a", "b"]
            );
        }
        assert_eq!(healthy.started(), 1);
    };
    let started = Instant::now();
    let [a, b, c, d, e, f] = wrongdoers;
    tokio::join!(a, b, c, d, e, f, work);
    assert!(
        started.elapsed() < Duration::from_secs(60),
        "{:?}",
        started.elapsed()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_component_is_refused_with_a_reason() {
    let engine = engine();
    for (bytes, word) in [
        (&b"\x89PNG\r\n"[..], "not a script in UTF-8"),
        (&b"\0asm\x01\0\0\0"[..], "not a WebAssembly component"),
        (&b"\0"[..], "not a WebAssembly component"),
        (&b"\0asm\x0d\0\x01\0"[..], "exports nothing"),
    ] {
        let error = engine.compile(Bytes::from_static(bytes)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.to_string().contains(word), "{error}");
    }
    let mut torn = component("hostile/hostile.wasm").to_vec();
    torn.truncate(torn.len() / 2);
    assert!(matches!(
        engine.compile(Bytes::from(torn)).await,
        Err(Error::NotComponent { .. })
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn sockets_can_be_imported_but_not_used() {
    let compiled = engine()
        .compile(component("hostile/hostile-sockets.wasm"))
        .await
        .unwrap();
    let log = Arc::new(RecordedLogs::default());
    let mut instance = instance_with(&compiled, "\"connect\"", Limits::default(), log.clone());
    instance.process(&records(&["a"])).await.unwrap();
    let lines = log.lines();
    assert!(lines[0].1.contains("PermissionDenied"), "{lines:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_that_is_not_allowed_is_named() {
    let mut bytes = component("hostile/hostile-sockets.wasm").to_vec();
    for at in 0..bytes.len() {
        if bytes[at..].starts_with(b"wasi:sockets") {
            bytes[at..at + 4].copy_from_slice(b"acme");
        }
    }
    let error = engine().compile(Bytes::from(bytes)).await.unwrap_err();
    assert!(
        matches!(&error, Error::Import { import, .. } if import.starts_with("acme:sockets/")),
        "{error}"
    );
    assert_eq!(error.kind(), ErrorKind::Invalid);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_component_past_the_limit_is_refused_by_size() {
    let limits = millstream_wasm::EngineLimits {
        component_bytes_max: 1000,
        instances_max: 2,
        ..Default::default()
    };
    let engine = Engine::new(&millstream_runtime::Runtime::real(), limits, None).unwrap();
    assert!(matches!(
        engine.compile(component("hostile/hostile.wasm")).await,
        Err(Error::TooLarge { max: 1000, .. })
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standard_library_sees_an_empty_sandbox() {
    let engine = engine();
    let compiled = engine
        .compile(component("hostile/hostile-wasi.wasm"))
        .await
        .unwrap();
    let kept = Arc::new(RecordedLogs::default());
    for word in ["print", "files"] {
        instance_with(
            &compiled,
            &format!("\"{word}\""),
            Limits::default(),
            kept.clone(),
        )
        .process(&records(&["a"]))
        .await
        .unwrap();
    }
    let lines = kept.lines();
    assert!(
        lines.contains(&(LogLevel::Info, "printed 1".into())),
        "{lines:?}"
    );
    assert!(
        lines.contains(&(LogLevel::Error, "complained".into())),
        "{lines:?}"
    );
    assert!(
        lines.contains(&(LogLevel::Info, "true 0".into())),
        "{lines:?}"
    );
    let exit = instance(&compiled, "\"exit\"")
        .process(&records(&["a"]))
        .await
        .unwrap_err();
    assert_eq!(exit.kind(), ErrorKind::Guest, "{exit}");
    let hoarded = instance(&compiled, "\"hoard\"")
        .process(&records(&["a"]))
        .await
        .unwrap_err();
    assert!(matches!(&hoarded, Error::Trap { .. }), "{hoarded}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guest_that_blocks_is_stopped() {
    let engine = engine();
    let compiled = engine
        .compile(component("hostile/hostile-wasi.wasm"))
        .await
        .unwrap();
    let limits = Limits {
        wall: Duration::from_millis(100),
        ..Limits::default()
    };
    let error = instance_with(
        &compiled,
        "\"sleep\"",
        limits,
        Arc::new(RecordedLogs::default()),
    )
    .process(&records(&["a"]))
    .await
    .unwrap_err();
    assert!(matches!(&error, Error::Wall { .. }), "{error}");
}
