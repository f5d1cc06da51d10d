//! Checks that the hostname, which the child uses in its Lease identity, is unique to this instance.
//! With a shared hostname, an exited child cannot be distinguished from a running replica.

use super::holder::MAX_HOSTNAME_LENGTH;

/// The reason why the hostname does not identify this instance.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HostnameError {
    #[error("cannot read the hostname: {0}")]
    Unreadable(nix::Error),
    #[error("the hostname is {hostname}, not {instance}, so other replicas may share it")]
    Shared { hostname: String, instance: String },
    #[error("the hostname is longer than {max} characters", max = MAX_HOSTNAME_LENGTH)]
    TooLong,
}

/// Returns the hostname if it equals the instance name.
pub(crate) fn own_hostname(instance: &str) -> Result<String, HostnameError> {
    let hostname = nix::unistd::gethostname().map_err(HostnameError::Unreadable)?;
    validate(&hostname.to_string_lossy(), instance)
}

fn validate(hostname: &str, instance: &str) -> Result<String, HostnameError> {
    if hostname != instance {
        return Err(HostnameError::Shared { hostname: hostname.to_owned(), instance: instance.to_owned() });
    }
    if hostname.len() > MAX_HOSTNAME_LENGTH {
        return Err(HostnameError::TooLong);
    }
    Ok(hostname.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_instances_own_hostname_is_used() {
        assert_eq!(validate("kube-scheduler-0", "kube-scheduler-0"), Ok("kube-scheduler-0".to_owned()));
        assert!(validate("laptop", "kube-scheduler-0").unwrap_err().to_string().contains("laptop"));
        let long = "a".repeat(64);
        assert!(validate(&long, &long).is_err());
    }
}
