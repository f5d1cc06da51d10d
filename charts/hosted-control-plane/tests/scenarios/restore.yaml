restore:
  url: s3://backups/demo?region=eu-west-1
  identitySecret: restore-identity
  time: "2026-12-24T18:30:00Z"
  cluster: demo
  credentialsSecret: store
  serviceAccountAnnotations: {eks.amazonaws.com/role-arn: "arn:aws:iam::111122223333:role/restore"}
  caBundle: "-----BEGIN CERTIFICATE-----"
  extraEnv: [{name: HTTPS_PROXY, value: "http://proxy.example.com:3128"}]
clusterName: demo
