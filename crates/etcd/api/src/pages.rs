//! Reads ranges from etcd in pages of a bounded size. etcd limits a page only by its number of keys,
//! and a tenant decides how large keys and values are.

use etcd_client::{Error, GetOptions, GetResponse, KvClient};

const MAX_PAGE_BYTES: usize = 4 << 20;
/// The gRPC status with which the client rejects a large response, before it reads the content.
const OUT_OF_RANGE: i32 = 11;

/// Adapts the number of keys per request to their size. etcd counts the whole range for each request, so
/// read a range of unknown length with a [`RangeScan`](crate::RangeScan).
#[derive(Debug)]
pub struct EtcdPages {
    /// The limit of the next request. It starts at 1, and returns to 1 after a page that is too
    /// large.
    keys: usize,
    max_keys: usize,
}

impl EtcdPages {
    /// Returns a reader that requests at most `max_keys` at a time.
    pub fn new(max_keys: usize) -> Self {
        Self { keys: 1, max_keys }
    }

    /// Returns the first keys of the range that starts at `from`. The page has at most 4 MiB, or else a
    /// single key, whose size etcd's `--max-request-bytes` has limited.
    pub async fn read(
        &mut self,
        client: &KvClient,
        from: &[u8],
        range: GetOptions,
    ) -> Result<GetResponse, Error> {
        loop {
            let max_bytes = if self.keys == 1 { usize::MAX } else { MAX_PAGE_BYTES };
            let options = range.clone().with_limit(self.keys.try_into().unwrap_or(i64::MAX));

            match client.clone().max_decoding_message_size(max_bytes).get(from, Some(options)).await {
                Ok(page) => {
                    self.grow_after(&page);
                    return Ok(page);
                }
                Err(error) if self.keys > 1 && is_too_large(&error) => self.keys = 1,
                Err(error) => return Err(error),
            }
        }
    }

    /// Doubles the number of keys per request if `page` was small and more keys follow.
    fn grow_after(&mut self, page: &GetResponse) {
        let bytes: usize = page.kvs().iter().map(|pair| pair.key().len() + pair.value().len()).sum();
        if bytes < MAX_PAGE_BYTES / 4 && page.more() {
            self.keys = self.max_keys.min(self.keys * 2);
        }
    }
}

fn is_too_large(error: &Error) -> bool {
    matches!(error, Error::GRpcStatus(status) if i32::from(status.code()) == OUT_OF_RANGE)
}
