//! The lock that lets only one member rejoin the cluster at a time: an etcd key with a lease.

use std::cell::Cell;
use std::time::Duration;

use etcd_client::{Compare, CompareOp, PutOptions, Txn, TxnOp};
use etcd_planner::ClusterId;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::client::MemberClient;
use crate::error::EtcdError;

const LOCK_TTL: Duration = Duration::from_secs(30);
const LOCK_KEY: &str = "/pilothouse/etcd/rejoin";
const RENEW_INTERVAL: Duration = Duration::from_secs(6);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// The held lock. If it is dropped without [`RejoinLock::release`], it expires after 30 s.
pub struct RejoinLock {
    cluster: ClusterId,
    lease: i64,
    renewed_at: watch::Receiver<Instant>,
    renewer: JoinHandle<()>,
    /// Set once a release was attempted. A request that timed out may still have released the lock.
    released: Cell<bool>,
}

/// The result of [`RejoinLock::try_acquire`].
pub enum LockAttempt {
    /// The caller now holds the lock.
    Acquired(RejoinLock),
    /// The named member holds the lock.
    HeldBy(String),
}

impl RejoinLock {
    /// Acquires the lock if it is free or held by an earlier process of the same `owner`.
    pub async fn try_acquire(client: MemberClient, owner: &str) -> Result<LockAttempt, EtcdError> {
        // The lease begins after this time, so `held_in` never overestimates how long it lasts.
        let started = Instant::now();
        let mut etcd = client.client.clone();
        let grant = etcd.lease_grant(LOCK_TTL.as_secs().cast_signed(), None);
        let lease = client.request(REQUEST_TIMEOUT, "grant a lease", grant).await?.id();

        let put = || TxnOp::put(LOCK_KEY, owner, Some(PutOptions::new().with_lease(lease)));
        // A key that does not exist has the create revision 0.
        let is_free = Compare::create_revision(LOCK_KEY, CompareOp::Equal, 0);
        let is_owned = Compare::value(LOCK_KEY, CompareOp::Equal, owner);
        // A transaction requires all of its conditions, so each alternative is a separate one.
        for condition in [is_free, is_owned] {
            let transaction = etcd.txn(Txn::new().when([condition]).and_then([put()]));
            let response = client.request(REQUEST_TIMEOUT, "grant the rejoin lock", transaction).await?;
            if response.succeeded() {
                let header = response.header().ok_or_else(|| client.missing_header())?;
                let cluster = ClusterId(header.cluster_id());
                return Ok(LockAttempt::Acquired(Self::start_renewing(client, cluster, lease, started)));
            }
        }

        // The unused lease expires anyway if this fails.
        let _revoked = client.request(REQUEST_TIMEOUT, "revoke a lease", etcd.lease_revoke(lease)).await;

        let read = etcd.get(LOCK_KEY, None);
        let response = client.request(REQUEST_TIMEOUT, "read the rejoin lock", read).await?;
        let holder = response.kvs().first().and_then(|entry| entry.value_str().ok());
        Ok(LockAttempt::HeldBy(holder.unwrap_or("a member that just released it").to_owned()))
    }

    fn start_renewing(client: MemberClient, cluster: ClusterId, lease: i64, requested_at: Instant) -> Self {
        let (sender, renewed_at) = watch::channel(requested_at);
        let renewer = tokio::spawn(renew(client, lease, sender));
        Self { cluster, lease, renewed_at, renewer, released: Cell::new(false) }
    }

    /// Returns the cluster in which the lock is certainly still held. Returns `None` after a
    /// release, or if the lease may have expired.
    pub fn held_in(&self) -> Option<ClusterId> {
        let held = !self.released.get() && self.renewed_at.borrow().elapsed() < LOCK_TTL;
        held.then_some(self.cluster)
    }

    /// Releases the lock through `client`, because the members that granted it may be gone by now.
    ///
    /// The lock is no longer held or renewed afterwards, even on error. Retry after an error, or
    /// other members must wait for the lease to expire.
    pub async fn release(&self, client: &MemberClient) -> Result<(), EtcdError> {
        self.released.set(true);
        self.renewer.abort();

        let mut etcd = client.client.clone();
        let revoke = etcd.lease_revoke(self.lease);
        match client.request(REQUEST_TIMEOUT, "release the rejoin lock", revoke).await {
            Err(error) if !error.message_contains("lease not found") => Err(error),
            _ => Ok(()),
        }
    }
}

impl Drop for RejoinLock {
    fn drop(&mut self) {
        self.renewer.abort();
    }
}

/// Renews the lease until it expires, and publishes when each successful renewal was sent.
async fn renew(client: MemberClient, lease: i64, renewed_at: watch::Sender<Instant>) {
    let mut etcd = client.client.clone();
    loop {
        tokio::time::sleep(RENEW_INTERVAL).await;

        let sent_at = Instant::now();
        let renewal = async {
            let (mut requests, mut responses) = etcd.lease_keep_alive(lease).await?;
            requests.keep_alive().await?;
            responses.message().await
        };

        match client.request(REQUEST_TIMEOUT, "renew the rejoin lock", renewal).await {
            Ok(Some(response)) if response.ttl() > 0 => drop(renewed_at.send(sent_at)),
            // The lease has expired, so the last renewal is too old for `held_in` as well.
            Ok(_) => return,
            Err(error) => tracing::debug!(%error, "failed to renew the rejoin lock"),
        }
    }
}
