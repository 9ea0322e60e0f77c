//! Message bodies that compress like an application's, for loads that measure compression.
use std::fmt::Write;

/// The length of the generated text. It far exceeds a compressor's window, so no body repeats within one window.
const TEXT_BYTES: usize = 8 << 20;

/// Hands out consecutive pieces of a text of JSON objects with random values.
pub(super) struct JsonBodies {
    text: String,
    at: usize,
}

impl JsonBodies {
    pub(super) fn new(body_bytes: usize) -> Self {
        const STATES: [&str; 4] = ["created", "paid", "shipped", "cancelled"];
        let mut random = fastrand::Rng::with_seed(1);
        let mut text = String::new();
        while text.len() < TEXT_BYTES + body_bytes {
            let order = random.u64(..);
            let user = random.u32(..1_000_000);
            let state = STATES[random.usize(..STATES.len())];
            let sku = random.u32(..50_000);
            let count = random.u8(1..10);
            let cents = random.u32(..100_000);
            let ms = random.u32(..);
            write!(
                text,
                r#"{{"orderId":"{order:016x}","userId":{user},"state":"{state}","currency":"EUR","items":[{{"sku":"SKU-{sku}","count":{count},"priceCents":{cents}}}],"createdAt":179{ms:010}}}"#
            )
            .expect("a string takes any text");
        }
        JsonBodies { text, at: 0 }
    }

    pub(super) fn fill(&mut self, body: &mut [u8]) {
        body.copy_from_slice(&self.text.as_bytes()[self.at..][..body.len()]);
        self.at = (self.at + body.len()) % TEXT_BYTES;
    }
}
