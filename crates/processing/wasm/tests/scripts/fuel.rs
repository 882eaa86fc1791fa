//! Counts the Wasm instructions that the benchmark's scripts need for a record. Unlike a time, this
//! number does not depend on the machine.

use crate::functions::event;
use crate::guests::{component, records};
use millstream_wasm::packed::pack_call;
use millstream_wasm::{Call, State, script_engine};
use serde_json::json;
use wasmtime::component::{Component, Linker, ResourceTable};
use wasmtime::{Config, Engine, Store, StoreContextMut};
use wasmtime_wasi::{WasiCtx, WasiCtxView, WasiView};

const RECORDS: u32 = 1000;

type Answer = (Result<(), String>,);

struct Host {
    wasi: WasiCtx,
    table: ResourceTable,
    emitted: Vec<u8>,
}

impl WasiView for Host {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        WasiCtxView {
            ctx: &mut self.wasi,
            table: &mut self.table,
        }
    }
}

fn linker(component: &Component) -> wasmtime::Result<Linker<Host>> {
    let mut linker = Linker::new(component.engine());
    wasmtime_wasi::p2::add_to_linker_async(&mut linker)?;
    let emit = |mut store: StoreContextMut<Host>, (batch,): (Vec<u8>,)| {
        store.data_mut().emitted = batch;
        Ok(())
    };
    linker
        .instance("millstream:transform/sink@2.0.0")?
        .func_wrap("emit", emit)?;
    for (interface, name) in [("logger", "log"), ("http", "send"), ("tables", "get")] {
        let mut instance = linker.instance(&format!("millstream:transform/{interface}@2.0.0"))?;
        instance.func_new(name, move |_, _, _, _| panic!("the script called {name}"))?;
    }
    Ok(linker)
}

/// Returns the fuel per record in a new instance, and the numbers of rows, failures and changed
/// states.
async fn measure(
    engine: &Component,
    mode: &str,
    call: &Call<'_>,
) -> wasmtime::Result<(u64, [u32; 3])> {
    let host = Host {
        wasi: WasiCtx::builder().build(),
        table: ResourceTable::new(),
        emitted: Vec::new(),
    };
    let mut store = Store::new(engine.engine(), host);
    store.set_fuel(1 << 40)?;
    let instance = linker(engine)?
        .instantiate_async(&mut store, engine)
        .await?;
    let interface = engine.get_export_index(None, "millstream:transform/transform@2.0.0");
    let export = |name: &str| engine.get_export_index(interface.as_ref(), name).unwrap();
    let configure = instance.get_typed_func::<_, Answer>(&mut store, export("configure"))?;
    let process = instance.get_typed_func::<_, Answer>(&mut store, export("process"))?;

    let script = String::from_utf8(component("conformance-js/src/index.js").into())?;
    let arguments = (
        json!({"mode": mode}).to_string(),
        json!({"script": script}).to_string(),
    );
    configure
        .call_async(&mut store, arguments)
        .await?
        .0
        .unwrap();
    let events = Vec::from_iter((0..RECORDS.into()).map(event));
    let input = records(&Vec::from_iter(events.iter().map(String::as_str)));
    let batch = pack_call(&input, call, 0).unwrap();
    let before = store.get_fuel()?;
    process.call_async(&mut store, (batch,)).await?.0.unwrap();
    let fuel = (before - store.get_fuel()?) / u64::from(RECORDS);
    println!("{mode}: {fuel} instructions per record");
    let header = |at: usize| u32::from_le_bytes(*store.data().emitted[at..].first_chunk().unwrap());
    Ok((fuel, [12, 20, 28].map(header)))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_benchmark_stays_within_its_instructions() {
    let wasmtime = Engine::new(Config::new().consume_fuel(true)).unwrap();
    let engine = Component::from_binary(&wasmtime, &script_engine().unwrap()).unwrap();
    let filter = measure(&engine, "filter", &Call::default()).await.unwrap();
    assert!(
        matches!(filter, (..=27_000, [450..550, 0, 0])),
        "{filter:?}"
    );

    // As in the benchmark, each record finds the state of another key.
    let state = State {
        key: b"u100000",
        value: Some(br#"{"start":1759999980000,"count":7}"#),
        timer: None,
        expiry: None,
    };
    let call = Call {
        times: &[0; RECORDS as usize],
        state_indexes: &Vec::from_iter(0..RECORDS),
        states: &vec![state; RECORDS as usize],
        ..Call::default()
    };
    let count = measure(&engine, "window", &call).await.unwrap();
    assert!(
        matches!(count, (..=46_000, [RECORDS, 0, RECORDS])),
        "{count:?}"
    );
}
