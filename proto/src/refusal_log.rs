//! Rate-limited log lines about refused requests and broken connections. This module only builds the lines; the servers
//! log them.
use crate::codes::{request, response};
use crate::command::Response;
use std::net::SocketAddr;
use std::time::Instant;
use uringmq_base::log_limiter::LogLimiter;

const LINES_MAX: u32 = 10;
const REASON_CHARS_MAX: usize = 300;

/// Lets [`LINES_MAX`] lines pass in each window and counts the rest.
#[derive(Debug, Default)]
pub struct RefusalLog {
    /// The time of the first line, from which the limiter's clock counts.
    origin: Option<Instant>,
    limiter: LogLimiter<LINES_MAX>,
}

impl RefusalLog {
    /// The line to log about this response, if it is a refusal and the rate allows one. The clock is read only for a
    /// refusal.
    pub fn line(&mut self, peer: SocketAddr, code: i32, response: &Response, now: fn() -> Instant) -> Option<String> {
        if !is_refusal(code, response.code) {
            return None;
        }
        self.paced(now(), || {
            // The remark may echo client input, so it is truncated and escaped to prevent log injection.
            let reason: String =
                response.remark.as_deref().unwrap_or_default().chars().take(REASON_CHARS_MAX).collect();
            let request = request::name(code);
            let refusal = response::name(response.code);
            format!("refused request {request} ({code}) from {peer} with {refusal} ({}): {reason:?}", response.code)
        })
    }

    /// Builds an arbitrary log line if the rate limit allows one, and appends the number of lines suppressed before it.
    pub fn paced(&mut self, now: Instant, line: impl FnOnce() -> String) -> Option<String> {
        let elapsed = now - *self.origin.get_or_insert(now);
        Some(match self.limiter.admit(elapsed.as_millis() as i64)? {
            0 => line(),
            count => format!("{} ({count} more like this were not logged)", line()),
        })
    }
}

/// Whether a response is an error worth logging. False for response codes that healthy clients get routinely.
fn is_refusal(request: i32, code: i32) -> bool {
    match code {
        response::SUCCESS
        | response::FLUSH_SLAVE_TIMEOUT
        | response::PULL_NOT_FOUND
        | response::PULL_RETRY_IMMEDIATELY
        | response::PULL_OFFSET_MOVED
        | response::QUERY_NOT_FOUND
        | response::CONSUMER_NOT_ONLINE
        | response::NO_MESSAGE
        | response::POLLING_TIMEOUT
        | response::CONTROLLER_NOT_LEADER
        | response::CONTROLLER_MASTER_STILL_EXIST => false,
        response::TOPIC_NOT_EXIST
        | response::SUBSCRIPTION_GROUP_NOT_EXIST
        | response::USER_NOT_EXIST
        | response::POLICY_NOT_EXIST => !is_question(request),
        response::SYSTEM_ERROR => !SAY_NONE_BY_SYSTEM_ERROR.contains(&request),
        // The console finds out by this request whether its user may see the whole cluster.
        response::NO_PERMISSION => request != request::GET_SYSTEM_TOPIC_LIST_FROM_BROKER,
        _ => true,
    }
}

/// As in the Apache broker, these questions get `SYSTEM_ERROR` if there is no such series, client or message.
const SAY_NONE_BY_SYSTEM_ERROR: [i32; 4] = [
    request::VIEW_BROKER_STATS_DATA,
    request::VIEW_MESSAGE_BY_ID,
    request::GET_PRODUCER_CONNECTION_LIST,
    request::GET_CONSUMER_LIST_BY_GROUP,
];

/// Whether the request only asks, so that "it does not exist" is an answer and no refusal.
pub fn is_question(request: i32) -> bool {
    ["GET_", "QUERY_", "AUTH_GET_"].iter().any(|verb| request::name(request).starts_with(verb))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const WINDOW: Duration = Duration::from_secs(10);

    #[test]
    fn asking_for_what_does_not_exist_is_no_refusal_but_using_it_is() {
        assert!(!is_refusal(request::GET_TOPIC_CONFIG, response::TOPIC_NOT_EXIST));
        assert!(!is_refusal(request::VIEW_BROKER_STATS_DATA, response::SYSTEM_ERROR));
        assert!(is_refusal(request::SEND_MESSAGE_V2, response::TOPIC_NOT_EXIST));
        assert!(is_refusal(request::GET_TOPIC_CONFIG, response::NO_PERMISSION));
    }

    #[test]
    fn lines_beyond_the_rate_are_counted_in_the_next_window() {
        let (mut log, start) = (RefusalLog::default(), Instant::now());
        assert_eq!((0..25).filter_map(|_| log.paced(start, String::new)).count(), 10);
        assert_eq!(log.paced(start + 2 * WINDOW, || "x".into()).unwrap(), "x (15 more like this were not logged)");
        assert_eq!(log.paced(start + 2 * WINDOW, || "y".into()).unwrap(), "y");
    }
}
