//! Removes credentials from logs and from Kubernetes objects. No I/O.
//!
//! Pilothouse logs no secrets. These rules cover what upstream components log at a high verbosity,
//! and what operators put into arguments, environment variables and URLs.

use regex::bytes::{Regex, RegexBuilder};
use serde_json::{Map, Value};

const REDACTED: &str = "[REDACTED]";

/// The endings of flag, variable and field names whose values are credentials.
const SENSITIVE_NAME: &str = r"(?:password|passwd|secret|token|credentials?|signature|(?:secret|access|api|private|account|sas)[_-]?key|key-data)";

/// Patterns whose match is replaced, except for the group `keep`. `NAME` is [`SENSITIVE_NAME`].
const RULES: &[&str] = &[
    // Audit events, and the bodies that client-go logs from -v=8 on, can contain whole Secrets.
    r#"(?m)^.*(?:"apiVersion":\s*"audit\.k8s\.io/|(?:Request|Response) Body).*(?:\n(?:\t|[0-9a-f]{8}  ).*)*"#,
    // A private key in PEM, including one whose end or beginning was cut off with the log.
    r"-----BEGIN [A-Z ]*PRIVATE KEY-----(?:[A-Z0-9+/=\s]|\\[rn])*(?:-----END [A-Z ]*PRIVATE KEY-----)?",
    r"(?:[A-Z0-9+/=]+\s+)+-----END [A-Z ]*PRIVATE KEY-----",
    // Base64-encoded PEM as in a kubeconfig, a JWT, a bootstrap token and an age identity.
    r"LS0tLS1CRUdJTi[A-Z0-9+/=]+|eyJ[\w-]{8,}\.[\w-]{8,}\.[\w-]*|\b(?-i:[a-z0-9]{6}\.[a-z0-9]{16})\b|AGE-SECRET-KEY-\w+",
    r"(?P<keep>\bBearer\s+|Authorization\W{1,6}Basic\s+)[\w.~+/=-]{8,}",
    // The user and password of a URL. An unescaped password may contain `@`.
    r#"(?P<keep>://)[^/\s"]+@"#,
    // NAME=value, "NAME": "value", the same inside a JSON string, and a line of YAML.
    r#"(?m)(?P<keep>(?:NAME|[?&]sig)(?:=|\\?"\s*:\s*)|^[ \t-]*[\w-]*NAME:[ \t]+)(?:\\".*?\\"|"(?:[^"\\\n]|\\.)*"|'[^'\n]*'|[^\s"]+)"#,
];

#[derive(Debug)]
pub(crate) struct Redactor {
    rules: Vec<Regex>,
    sensitive_name: Regex,
}

impl Redactor {
    pub(crate) fn new() -> Result<Self, regex::Error> {
        let compile = |rule: &str| {
            RegexBuilder::new(&rule.replace("NAME", SENSITIVE_NAME))
                .case_insensitive(true)
                .unicode(false)
                .build()
        };
        let rules = RULES.iter().map(|rule| compile(rule)).collect::<Result<_, _>>()?;
        Ok(Self { rules, sensitive_name: compile(r"^[\w./-]*NAME$")? })
    }

    /// Returns `text` with every match of [`RULES`] redacted.
    pub(crate) fn text(&self, text: &str) -> String {
        let replacement = format!("${{keep}}{REDACTED}");
        let mut redacted = text.as_bytes().to_vec();
        for rule in &self.rules {
            redacted = rule.replace_all(&redacted, replacement.as_bytes()).into_owned();
        }
        String::from_utf8_lossy_owned(redacted)
    }

    /// Redacts every string of a JSON document, and the values of all environment variables.
    pub(crate) fn json(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.text(text),
            Value::Array(items) => self.array(items),
            Value::Object(fields) => self.object(fields),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    fn array(&self, items: &mut [Value]) {
        // In a list of arguments such as `["--token", "abc"]`, the credential follows its flag.
        let mut follows_sensitive_flag = false;
        for item in items {
            let is_sensitive_flag = item
                .as_str()
                .is_some_and(|it| it.starts_with('-') && self.sensitive_name.is_match(it.as_bytes()));
            self.field(item, follows_sensitive_flag);
            follows_sensitive_flag = is_sensitive_flag;
        }
    }

    fn object(&self, fields: &mut Map<String, Value>) {
        // The annotation repeats the object as one string, in which the rules for fields would not
        // apply. The managed fields are only noise.
        fields.remove("kubectl.kubernetes.io/last-applied-configuration");
        fields.remove("managedFields");

        // Environment variables and the headers of probes have exactly a name and a value. Any such
        // value can be a credential, whatever its name.
        let is_variable = fields.contains_key("name") && fields.len() == 2;
        for (name, field) in fields {
            let is_sensitive =
                (is_variable && name == "value") || self.sensitive_name.is_match(name.as_bytes());
            self.field(field, is_sensitive);
        }
    }

    fn field(&self, value: &mut Value, is_sensitive: bool) {
        if is_sensitive && value.is_string() {
            *value = REDACTED.into();
        } else {
            self.json(value);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn planted_secrets_are_removed_from_logs() {
        let redactor = Redactor::new().unwrap();
        for line in [
            "-----BEGIN EC PRIVATE KEY-----\nAAAA\nplanted+/=\n-----END EC PRIVATE KEY-----",
            r#"{"key":"-----BEGIN PRIVATE KEY-----\nAAAA\nplanted\n-----END PRIVATE KEY-----\n"}"#,
            "-----BEGIN PRIVATE KEY-----\nplanted:",
            "planted\nAAAA\n-----END PRIVATE KEY-----",
            "data LS0tLS1CRUdJTiBplanted==",
            "rejected eyJhbGciOiJFUzI1NiJ9.eyJzdWIiOiJhIn0.planted",
            "joining with abcdef.planted012345678",
            "AGE-SECRET-KEY-1planted",
            "curl -H \"Authorization: Bearer planted-0123\"",
            "Authorization: [Basic planted01234=]",
            "proxy https://user:pl@planted@proxy.example.com:3128/",
            "GET https://account.example.com/a?sv=1&sig=planted",
            "FLAG: --client-secret=\"two planted\"",
            "AWS_SECRET_ACCESS_KEY=planted",
            r#"{"password": "a\"planted"}"#,
            r#"{"message":"FLAG: --api-key=\"two planted\""}"#,
            r#"{"message":"{\"token\":\"planted\"}"}"#,
            "users:\n  - token: planted",
            r#"{"kind":"Event","apiVersion":"audit.k8s.io/v1","requestObject":{"data":{"a":"planted"}}}"#,
            "I1226 type.go:165] \"Request Body\" body=<\n\t00000000  70 6c  |planted|",
        ] {
            let redacted = redactor.text(&format!("before:\n{line}\n(after)"));
            assert!(!redacted.contains("planted") && redacted.contains(REDACTED), "{redacted}");
            assert!(redacted.starts_with("before:") && redacted.ends_with("(after)"), "{redacted}");
        }
    }

    #[test]
    fn ordinary_messages_are_kept() {
        let log = "--caller-token-file=/var/run/secrets/pilothouse/token --tls-private-key-file=/run/tls.key\n\
            the request has no bearer token; cannot read the token: connection refused\n\
            dial https://demo-etcd-0.demo-etcd-peers.tenant.svc:2380 for image@sha256:0123\n\
            -----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        assert_eq!(Redactor::new().unwrap().text(log), log);
    }

    #[test]
    fn planted_secrets_are_removed_from_objects() {
        let reference =
            json!({ "name": "FROM", "valueFrom": { "secretKeyRef": { "name": "s", "key": "k" } } });
        let mut pod = json!({
            "metadata": { "annotations": {
                "kubectl.kubernetes.io/last-applied-configuration": "planted",
                "example.com/api-token": "planted",
            } },
            "spec": { "automountServiceAccountToken": false, "containers": [{
                "args": ["--v=2", "--password", "planted", "--token=planted", "kept"],
                "env": [{ "name": "ANYTHING", "value": "planted" }, reference],
                "livenessProbe": { "httpGet": { "httpHeaders": [{ "name": "X-Key", "value": "planted" }] } },
            }] },
        });

        Redactor::new().unwrap().json(&mut pod);

        assert!(!pod.to_string().contains("planted"), "{pod:#}");
        let container = &pod["spec"]["containers"][0];
        assert_eq!(container["args"], json!(["--v=2", "--password", REDACTED, "--token=[REDACTED]", "kept"]));
        assert_eq!(container["env"], json!([{ "name": "ANYTHING", "value": REDACTED }, reference]));
        assert_eq!(pod["spec"]["automountServiceAccountToken"], false);
    }
}
