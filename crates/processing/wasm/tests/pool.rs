//! Tests of the slots and the memory that instances share.

use crate::guests::{component, engine_with, instance, records};
use millstream_runtime::{Clock, Memory, MemorySize, MemoryUse, Runtime, SimClock};
use millstream_types::ErrorKind;
use millstream_wasm::{Compiled, Engine, EngineLimits, Instance};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

const HOSTILE: &str = "hostile/hostile.wasm";

async fn hostile(engine: &Engine) -> Compiled {
    engine.compile(component(HOSTILE)).await.unwrap()
}

fn small_node() -> Runtime {
    let mut runtime = Runtime::real();
    runtime.memory = Memory::new(MemorySize::SUPPORTED_MIN, runtime.clock.clone());
    runtime
}

fn is_live(instance: &Instance) -> bool {
    instance.memory_bytes() > 0
}

#[tokio::test(flavor = "multi_thread")]
async fn four_hundred_functions_in_turn_are_never_refused() {
    // The slots run out in the first case, and the memory in the second.
    for (runtime, deed) in [(Runtime::real(), "\"keep\""), (small_node(), "\"leak\"")] {
        let engine = engine_with(&runtime, EngineLimits::default().instances_max);
        let mut functions = Vec::new();
        for _ in 0..400 {
            let mut function = instance(&hostile(&engine).await, deed);
            function.process(&records(&["a"])).await.unwrap();
            functions.push(function);
        }
        let ended = functions.iter().take_while(|one| !is_live(one)).count();
        assert!((400 - 256..400).contains(&ended), "{ended}");
        assert!(functions[ended..].iter().all(is_live), "the oldest end");
        let memory = &runtime.memory;
        assert!(memory.usage().functions_bytes <= memory.size().deployments_bytes());
        functions[0].process(&records(&["a"])).await.unwrap();
        drop(functions);
        assert_eq!(memory.usage().functions_bytes, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_beyond_the_slots_wait() {
    let engine = engine_with(&Runtime::real(), 2);
    let mut calls = JoinSet::new();
    for _ in 0..20 {
        let mut function = instance(&hostile(&engine).await, "\"keep\"");
        calls.spawn(async move {
            for _ in 0..10 {
                function.process(&records(&["a"])).await.unwrap();
            }
            function
        });
    }
    calls.join_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compilation_needs_memory() {
    let runtime = small_node();
    let memory = &runtime.memory;
    let engine = Engine::new(&runtime, EngineLimits::default(), None).unwrap();
    let view = memory.lease(MemoryUse::View, "large");
    view.resize(memory.size().pool_bytes() - (8 << 20));
    let refused = engine.compile(component(HOSTILE)).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Exhausted, "{refused}");
    // The share of deployments has room for the code, but not for its compilation.
    view.resize(memory.size().deployments_bytes() - (8 << 20));
    let _first = hostile(&engine).await;
    let code_bytes = memory.usage().functions_bytes;
    assert!((1..1 << 20).contains(&code_bytes), "{code_bytes}");
    let _second = hostile(&engine).await;
    assert_eq!(memory.usage().functions_bytes, code_bytes);
}

#[tokio::test]
async fn an_instance_ends_a_minute_after_its_last_call() {
    let mut runtime = Runtime::real();
    let clock = Arc::new(SimClock::new());
    runtime.clock = clock.clone();
    let mut function = instance(&hostile(&engine_with(&runtime, 1)).await, "\"keep\"");
    function.set_inline(true);
    tokio::time::pause();
    for _ in 0..2 {
        for _ in 0..2 {
            function.process(&records(&["a"])).await.unwrap();
            clock.sleep(Duration::from_secs(59)).await;
            assert!(is_live(&function));
        }
        clock.sleep(Duration::from_secs(2)).await;
        assert!(!is_live(&function));
    }
}
