//! The certificate-authority's own serving leaf, issued by itself, renewed at half life, kept in memory only.
//! Refuses to serve with an expired one silently: it tells the board.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use net_health::{AuthorityInUse, CertificateStatus, StatusBoard};
use net_http::TlsSource;
use pki_certificates::{LeafFacts, LeafName, Profile, Requester, renew_at};
use rcgen::KeyPair;
use time::OffsetDateTime;

use crate::issuing::{IssueError, Issuing};

const PROFILE: Profile = Profile::CertificateAuthorityServing;

/// The leaf in use and the means to replace it.
pub(crate) struct ServingLeaf {
    issuing: Rc<Issuing>,
    instance: String,
    names: Vec<LeafName>,
    board: StatusBoard,
    present: Rc<RefCell<Arc<rustls::ServerConfig>>>,
    status: CertificateStatus,
    /// Fingerprint of the CA that signed it.
    signer: String,
}

/// Why the server has no leaf.
#[derive(Debug, thiserror::Error)]
pub enum OwnLeafError {
    /// It cannot be signed.
    #[error("the certificate-authority cannot issue its own serving certificate")]
    Issue(#[from] IssueError),
    /// Its key cannot be made.
    #[error("the certificate-authority cannot make its own serving key")]
    Key(#[from] rcgen::Error),
    /// It cannot be read back.
    #[error("the certificate-authority's own serving certificate is malformed")]
    Parse(#[from] pki_certificates::ParseError),
    /// It cannot be used.
    #[error("the certificate-authority's own serving certificate cannot be used")]
    Tls(#[from] net_tls::TlsError),
}

struct Fresh {
    configuration: Arc<rustls::ServerConfig>,
    status: CertificateStatus,
    signer: String,
}

impl ServingLeaf {
    pub(crate) fn new(
        issuing: Rc<Issuing>,
        instance: &str,
        names: Vec<LeafName>,
        board: StatusBoard,
        now: OffsetDateTime,
    ) -> Result<Self, OwnLeafError> {
        let fresh = fresh(&issuing, instance, &names, now)?;
        let signer = fresh.signer;
        board.certificate(fresh.status.clone());
        tell_authority(&board, &issuing, &signer);
        Ok(Self {
            signer,
            issuing,
            instance: instance.to_owned(),
            names,
            board,
            present: Rc::new(RefCell::new(fresh.configuration)),
            status: fresh.status,
        })
    }

    /// Gives the present configuration for each connection.
    pub(crate) fn source(&self) -> TlsSource {
        let present = Rc::clone(&self.present);
        Rc::new(move || Arc::clone(&present.borrow()))
    }

    /// Replaces the leaf when half of its life is over, when another CA signs, or when it begins only later, since the clock was
    /// ahead and is right again: nobody would take it, and so nobody get a certificate, until then. A failure is told and tried
    /// again at the next call.
    pub(crate) fn renew_if_due(&mut self, now: OffsetDateTime) {
        let replaced = signer(&self.issuing) != self.signer;
        tell_authority(&self.board, &self.issuing, &self.signer);
        if (self.status.not_before..self.status.renew_at).contains(&now) && !replaced {
            // What failed while the clock was wrong matters no more.
            if self.status.last_failure.take().is_some() {
                self.board.certificate(self.status.clone());
            }
            return;
        }
        match fresh(&self.issuing, &self.instance, &self.names, now) {
            Ok(fresh) => {
                *self.present.borrow_mut() = fresh.configuration;
                self.status = fresh.status;
                self.signer = fresh.signer;
                tell_authority(&self.board, &self.issuing, &self.signer);
                tracing::info!(profile = %PROFILE, not_after = %self.status.not_after, "certificate renewed");
            }
            Err(error) => {
                let why = base_telemetry::error_chain(&error);
                // Told once: what the clock says may be part of it, and is another each time.
                if self.status.last_failure.is_none() {
                    tracing::error!(profile = %PROFILE, error = why, "certificate not renewed; tried again");
                }
                self.status.last_failure = Some(why);
            }
        }
        self.board.certificate(self.status.clone());
    }
}

/// Fingerprint of the CA that signs now.
fn signer(issuing: &Issuing) -> String {
    issuing.keys().authority(PROFILE.authority()).map(|known| known.fingerprint.clone()).unwrap_or_default()
}

/// What this process trusts is what it knows to be stored.
fn tell_authority(board: &StatusBoard, issuing: &Issuing, signer: &str) {
    let trusted = issuing.keys().authority(PROFILE.authority());
    let trusted = trusted.map(|known| known.trusted.clone()).unwrap_or_default();
    let in_use = AuthorityInUse { trusted, signed_by: vec![signer.to_owned()] };
    board.authority(PROFILE.authority().name(), in_use);
}

fn fresh(
    issuing: &Issuing,
    instance: &str,
    names: &[LeafName],
    now: OffsetDateTime,
) -> Result<Fresh, OwnLeafError> {
    let (key, signer) = (KeyPair::generate()?, signer(issuing));
    let preview = issuing.preview(PROFILE, Requester { instance, names })?;
    let issued = issuing.issue(PROFILE, &preview.contents, &key, now)?;
    let facts = LeafFacts::parse(issued.certificate.as_bytes(), None, None)?;
    let configuration =
        net_tls::server_configuration(issued.certificate.as_bytes(), key.serialize_pem().as_bytes())?;
    let status = CertificateStatus {
        profile: PROFILE.name().to_owned(),
        not_before: issued.not_before,
        not_after: issued.not_after,
        renew_at: renew_at(&facts),
        reload: PROFILE.row().reload,
        last_failure: None,
    };
    Ok(Fresh { configuration: Arc::new(configuration), status, signer })
}

#[cfg(test)]
mod tests {
    use base_names::Component;
    use pki_certificates::NamingSettings;

    use super::*;
    use crate::{AuthorityKeys, Lifetimes};

    const HOUR: std::time::Duration = std::time::Duration::from_secs(3600);

    #[test]
    fn a_leaf_that_was_made_while_the_clock_was_ahead_is_replaced_once_it_is_right() {
        let (directory, now) = (tempfile::tempdir().unwrap(), OffsetDateTime::now_utc());
        let (keys, _) = AuthorityKeys::open_or_found(&directory.path().join("keys"), now).unwrap();
        let naming = NamingSettings {
            service_subnets: Vec::new(),
            cluster_domain: "a".into(),
            extra_names: Vec::new(),
        };
        let issuing = Rc::new(Issuing::new(Rc::new(keys), naming, Lifetimes::default()));
        let board = StatusBoard::new("certificate-authority-0", Component::CertificateAuthority, "0");
        let mut leaf =
            ServingLeaf::new(issuing, "certificate-authority-0", Vec::new(), board.clone(), now + HOUR)
                .unwrap();
        let begins = || board.document().certificates[0].not_before;
        let made_ahead = begins();
        assert!(made_ahead > now);

        leaf.renew_if_due(now + HOUR);
        assert_eq!(begins(), made_ahead, "it was good by the clock that it was made by");
        leaf.renew_if_due(now);
        assert!(begins() < now);

        let failure = || board.document().certificates[0].last_failure.clone();
        leaf.renew_if_due(now + 20 * 365 * 24 * HOUR);
        assert!(failure().unwrap().contains("expired"));
        leaf.renew_if_due(now);
        assert_eq!(failure(), None, "the clock is right again");
    }
}
