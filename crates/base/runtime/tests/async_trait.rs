//! Tests `patches/async-trait`, which is outside the workspace. Its methods behave like those of the
//! published macro, and match signatures written by hand.

use async_trait::async_trait;
use std::fmt::Display;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

#[async_trait]
trait Store {
    async fn first(&self, words: &[&str]) -> &str;

    async fn hold(self: Arc<Self>, _: Arc<()>, (_, count): (Arc<()>, u8)) -> u8 {
        count
    }

    async fn describe(&mut self, mut count: u8) -> Box<dyn Display + Send> {
        count += 1;
        if count == 1 {
            return Box::new("one");
        }
        Box::new(count)
    }
}

struct Expanded(String);

#[async_trait]
impl Store for Expanded {
    async fn first(&self, words: &[&str]) -> &str {
        self.0.trim_end_matches(words[0])
    }
}

struct ByHand;

impl Store for ByHand {
    fn first<'a, 'b, 'c, 'd>(&'a self, _: &'b [&'c str]) -> BoxFuture<'d, &'a str>
    where
        'a: 'd,
        'b: 'd,
        'c: 'd,
        Self: 'd,
    {
        Box::pin(async { "by hand" })
    }
}

#[test]
fn expanded_and_written_methods_share_a_trait_object() {
    let stores: [&dyn Store; 2] = [&Expanded("log.index".to_owned()), &ByHand];
    let found = stores.map(|store| finish(&mut store.first(&[".index"])));
    assert_eq!(found, ["log", "by hand"]);
}

#[test]
fn future_owns_unused_arguments_until_it_ends() {
    let store = Arc::new(ByHand);
    let guard = Arc::new(());
    let mut future = store.clone().hold(guard.clone(), (guard.clone(), 7));
    assert_eq!(Arc::strong_count(&store), 2);
    assert_eq!(Arc::strong_count(&guard), 3);
    assert_eq!(finish(&mut future), 7);
    assert_eq!(Arc::strong_count(&store), 1);
    assert_eq!(Arc::strong_count(&guard), 1);
}

#[test]
fn returned_values_are_coerced() {
    let describe = |count| finish(&mut ByHand.describe(count)).to_string();
    assert_eq!(describe(0), "one");
    assert_eq!(describe(1), "2");
}

fn finish<T>(future: &mut BoxFuture<'_, T>) -> T {
    match future
        .as_mut()
        .poll(&mut Context::from_waker(Waker::noop()))
    {
        Poll::Ready(value) => value,
        Poll::Pending => unreachable!("the methods of this test do not wait"),
    }
}
