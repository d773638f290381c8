//! Reads a node's wall clock from the `date` header of its HTTP responses, or of its gRPC responses if it serves only
//! TLS.

use std::time::Duration;

use anyhow::Context;
use portcullis_client::{Client, v1};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::clocks::wall;

/// The response timeout.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The number of bytes read from a response, which is enough for its headers.
const HEAD_BYTES: usize = 4_096;
/// The number of seconds in a day.
const DAY_S: i64 = 24 * 60 * 60;

/// Returns a node's wall clock offset in whole seconds, modulo one day, or `None` if it does not respond.
pub(super) async fn off_s(address: &str) -> Option<i64> {
    compared(&tokio::time::timeout(TIMEOUT, head(address)).await.ok()?.ok()?)
}

/// Returns the same offset using a gRPC call. Error responses carry a date too.
pub(super) async fn off_s_by_call(client: &Client) -> Option<i64> {
    let mut cluster = v1::cluster_client::ClusterClient::new(client.channel());
    let answered = tokio::time::timeout(TIMEOUT, cluster.status(v1::StatusRequest {})).await.ok()?;
    let metadata = match &answered {
        Ok(answer) => answer.metadata(),
        Err(status) => status.metadata(),
    };
    compared(&format!("date: {}", metadata.get("date")?.to_str().ok()?))
}

/// Returns the offset of the date in the headers of a response that has just arrived.
fn compared(head: &str) -> Option<i64> {
    let now = i64::try_from(wall().as_secs()).ok()?;
    Some(nearest(of_day(head)? - now.rem_euclid(DAY_S)))
}

async fn head(address: &str) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"GET /livez HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n").await?;
    let mut head = vec![0; HEAD_BYTES];
    let length = stream.read(&mut head).await?;
    Ok(String::from_utf8_lossy(head.get(..length).context("the read length exceeds the buffer")?).into_owned())
}

/// Parses the second of the day from a header such as `date: Thu, 26 Nov 2026 09:26:42 GMT`.
fn of_day(head: &str) -> Option<i64> {
    let date = head.lines().find_map(|line| line.to_ascii_lowercase().strip_prefix("date:").map(str::to_owned))?;
    let clock: Vec<i64> = date.split_whitespace().nth(4)?.split(':').filter_map(|part| part.parse().ok()).collect();
    let [hours, minutes, seconds] = clock[..] else { return None };
    Some((hours * 60 + minutes) * 60 + seconds)
}

/// Normalizes a difference between two times of day to within half a day.
fn nearest(difference_s: i64) -> i64 {
    (difference_s + DAY_S / 2).rem_euclid(DAY_S) - DAY_S / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_is_read_and_compared_over_midnight() {
        assert_eq!(of_day("HTTP/1.1 200 OK\r\nDate: Thu, 26 Nov 2026 09:26:42 GMT\r\n"), Some(34_002));
        assert_eq!(of_day("HTTP/1.1 200 OK\r\n"), None);
        assert_eq!([nearest(10 - (DAY_S - 10)), nearest(DAY_S - 20), nearest(5)], [20, -20, 5]);
    }
}
